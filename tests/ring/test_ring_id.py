"""What a ring's id says of its founding."""

from dynamokv.ring.ring_id import PROVISIONAL_MS, founded_ms, is_provisional, new_ring_id

NOW = 1_798_761_600_000


def test_the_bytes_are_those_of_the_manual():
    ids = [new_ring_id(bytes(range(16)), NOW, is_guess=guess) for guess in (True, False)]
    assert ids == [bytes.fromhex("000102030405 01a2ce8bd400") + end for end in (b"seed", b"solo")]
    assert [founded_ms(it) for it in ids] == [NOW, NOW]


def test_only_a_guess_is_provisional_and_only_for_a_while():
    guessed, intended = (new_ring_id(bytes(6), NOW, is_guess=it) for it in (True, False))
    assert is_provisional(guessed, NOW + PROVISIONAL_MS - 1)
    assert not is_provisional(guessed, NOW + PROVISIONAL_MS)
    assert not is_provisional(intended, NOW)


def test_a_ring_of_an_earlier_release_is_older_than_all_others():
    assert founded_ms(b"\xff" * 16) == 0
    assert not is_provisional(b"\xff" * 16, 0)
