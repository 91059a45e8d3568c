"""No command prints a secret or names a file after one, whichever argument it was given to."""

import pytest

import dynamokv
from dynamokv.cli import commands, main, site

pytestmark = pytest.mark.usefixtures("without_settings")

SECRET = dynamokv.new_secret()
HIDDEN = SECRET[-40:-10]
URL = f"dynamokv://127.0.0.1:1?timeout=0.01&secret={SECRET}"
REDIS = f"unix://:{HIDDEN}@/nowhere/socket"
WORDS = SECRET, SECRET.upper()[:-1], f"backups/{URL}", URL, REDIS


def lines_with(word, parser):
    """For each argument of a command, a line that gives it this word."""
    positionals = [it for it in parser._actions if not it.option_strings]
    for action in parser._actions:
        line = [word if it is action else ("3" if it.type is int else "x") for it in positionals]
        yield action, line + [f"{option}={word}" for option in action.option_strings[-1:]]


@pytest.mark.slow
@pytest.mark.parametrize("word", WORDS, ids=range(len(WORDS)))
def test_no_argument_of_any_command_shows_a_secret(word, tmp_path, monkeypatch, capsys, caplog):
    """``bench --output "$RING_URL"`` named a folder after the secret."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("logging.basicConfig", lambda **_: None)
    parser, tried = commands._parser(), 0
    for name, own in parser._subparsers._group_actions[0].choices.items():
        for action, line in lines_with(word, own):
            tried += 1
            assert main([name, *line]) != 0
            said = "".join(capsys.readouterr()) + caplog.text
            assert HIDDEN not in f"{said} {[*tmp_path.rglob('*')]}".lower(), (name, action.dest)
            if (
                word == URL
                and "URL" in (action.help or "")
                and action.dest not in ("file", "target")
            ):
                assert action.option_strings or "it was given" not in said, (name, action.dest)
            if action.option_strings and action.nargs != 0 and action.dest != "address":
                assert "it was given" in said, (name, action.dest)
    assert tried > 300


@pytest.mark.slow
def test_commands_that_reach_their_ring_do_not_repeat_its_url(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    with dynamokv.join("127.0.0.1:0", secret=SECRET, partitions=4, engine="memory") as kv:
        url = f"dynamokv://{kv.address}?secret={SECRET}"
        for line in (
            *("status URL", "status URL --check", "status URL URL --check", "status URL URL"),
            *("plan URL", "leave URL", "recover URL", "remove URL URL", "explain URL URL"),
            *("backup URL URL", "backup URL b", "export URL URL", "buckets URL", "put URL k URL"),
        ):
            main(line.replace("URL", url).split())
            assert HIDDEN not in f"{capsys.readouterr()} {[*tmp_path.rglob('*')]}", line
        assert kv["k"] == url


def test_the_commands_of_a_site_have_the_same_rule(capsys):
    assert site.main(["backup", URL], cache_of=None) == 2
    assert "a ring's secret" in capsys.readouterr().err


def test_words_that_only_resemble_a_secret_are_accepted():
    key, file = "https://a:b@shop/?secret=1", "/run/dynamokv-secret-production"
    found = commands._parser().parse_args(["get", URL, key, "--secret-file", file])
    assert (found.ring, found.key, found.secret_file) == (URL, key, file)
