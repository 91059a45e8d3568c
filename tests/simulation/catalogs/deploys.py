"""An operator who changes the class of a typed bucket, by the steps of the guide.

Workers with the old and the new class write and query between any two steps, and between the
requests of each. There, the operator may also die and begin again, or the network may fail.

Rules:
    - A rewrite that has returned has left no old form behind, and has kept each expiry.
    - A mistake is refused before it has written anything: a class that renames or retypes an
      indexed field, a changed function, or a unique declaration that nobody has created.
    - A class that reads another key from an item than is stored gets no answer to its query.
    - An index is not ready while an item lacks its field's default, or cannot be indexed.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from contextlib import closing
from functools import partial
from random import Random
from typing import Any, Final
from unittest.mock import patch

from dynamokv import Index
from dynamokv.errors import IndexNotReady, InvalidValue, Overloaded, QuorumError, UsageError
from dynamokv.testing import Ring
from tests.simulation.catalogs.application import (
    BY_FUNCTION,
    COMMON,
    KEYS,
    Application,
    Worker,
)
from tests.simulation.catalogs.classes import Form, Forms, class_of, facts_of, fields_for, text_of
from tests.simulation.catalogs.ledger import UNIQUE
from tests.simulation.catalogs.run import Finding, OperatorDied
from tests.simulation.catalogs.storms import FAULTS

CHANGES: Final = 3

INTERLUDE_SHARES: Final = (0.03, 0.08)
REWRITE_INTERLUDE_SHARE: Final = 0.25
"""Of the operator's requests, those before which something else happens. A rewrite has few."""

KEYS_AT_ONCE: Final = 3
"""Of a rewrite, so that a small bucket has several cursors."""

ATTEMPTS: Final = 30
"""Of one call of the operator."""

RARE_STATES: Final = (
    *("fields added", "fields removed", "fields renamed", "fields retyped", "fields moved"),
    *("indexes beside an older class", "indexes before their rewrite", "odd items"),
    *("unreadable matches", "classes refused", "functions refused", "declarations refused"),
    *("puts of an older class refused", "validators changed", "misread items"),
    *("ordinary rewrites", "atomic rewrites", "rewrites resumed", "calls repeated"),
    *("writes of a class that lacks a field", "typed duplicates refused", "typed queries"),
    *FAULTS,
)


class DeployRun:
    """One seed.

    Attributes:
        story: what has happened, a line each.
    """

    def __init__(self, seed: int) -> None:
        self.happened, self.story = Counter[str](), list[str]()
        self._random = random = Random(f"{seed} deploys")
        self._ring = Ring(3, seed=seed, partitions=2)
        self._forms: Forms = (Form(UNIQUE, UNIQUE), Form("owner", "owner"))
        self._app = Application(self._ring, random, self._note, self._forms)
        self._interlude_share = random.choice(INTERLUDE_SHARES)

    def play(self) -> list[str]:
        """The findings."""
        changes = [self._add, self._add, self._remove, self._reshape, self._reshape]
        changes += [self._validate]
        with self._ring, patch("dynamokv.api.rewrites.passes.KEYS_AT_ONCE", KEYS_AT_ONCE):
            try:
                self._launch()
                for change in self._random.choices(changes, k=CHANGES):
                    change()
                    self._app.audit()
                    if self._app.is_atomic:
                        self._make_a_mistake()
                self._app.query_all(self._app.workers[0])
            except Finding as finding:
                return [str(finding)]
        return []

    def _note(self, event: str, detail: object = "") -> None:
        self.happened[event] += 1
        self.story.append(f"{self._ring.seconds:9.3f}  {event}  {detail}")

    def _launch(self) -> None:
        app = self._app
        for key in KEYS:
            app.write(app.workers[0], key, "put")
        if app.is_atomic and self._random.random() < 0.25:
            app.declared.append(BY_FUNCTION)
            for number, worker in enumerate(app.workers):
                worker.client.close()
                app.workers[number] = app.start(self._forms)
            self._attend(lambda devices: devices.create_index(BY_FUNCTION))
            app.ready.add(BY_FUNCTION.name)
        for form in self._forms:
            if app.is_atomic and self._random.random() < 0.6:
                self._create(form)

    # --- the changes of the guide -----------------------------------------------------------------

    def _add(self) -> None:
        random, app = self._random, self._app
        name = f"site{self.happened['fields added']}"
        form = Form(name, name, default=random.choice((None, COMMON[0])))
        self._note("fields added", form)
        app.ledger.defaults[name] = form.default
        has_index = app.is_atomic and random.random() < 0.7
        if has_index and form.default is None:
            self._note("indexes beside an older class")
            self._deploy(form, halfway=partial(self._create, form))
            return
        self._deploy(form)
        if has_index and random.random() < 0.5:
            self._create_too_early(form)
        self._rewrite()
        if has_index:
            self._create(form)
            self._roll_back(form)

    def _remove(self) -> None:
        if not (others := [it for it in self._forms if it.fact != UNIQUE]):
            return
        form = self._random.choice(others)
        self._note("fields removed", form)
        if form.name in self._app.indexed:
            self._drop(form)
        del self._app.ledger.defaults[form.fact]
        self._deploy(form._replace(default=None if form.default is None else COMMON[0]))
        self._forms = tuple(it for it in self._forms if it.fact != form.fact)
        self._deploy()
        self._rewrite(drop=[form.name])

    def _reshape(self) -> None:
        """Rename or retype a field."""
        old = self._random.choice(self._forms)
        is_rename = self._random.random() < 0.5
        if old.name in self._app.indexed:
            self._move(old, old.renamed() if is_rename else old.renamed().retyped())
            return
        new = old.renamed() if is_rename else old.retyped()
        self._note("fields renamed" if is_rename else "fields retyped", new)
        reads_both = {"aliases": (old.name, new.name)} if is_rename else {"is_lenient": True}
        self._deploy(old._replace(**reads_both))
        self._deploy(new._replace(**reads_both))
        self._rewrite()
        self._deploy(new)

    def _validate(self) -> None:
        """Add a validator that changes no value, or remove it. Old and new writers leave notes."""
        form = self._random.choice([*self._app.indexed.values()] or self._forms)
        form = next(it for it in self._forms if it.fact == form.fact)
        self._note("validators changed", form)
        self._deploy(form._replace(misreads="" if form.misreads is None else None))

    def _move(self, old: Form, new: Form) -> None:
        self._note("fields moved", new)
        self._deploy(old._replace(copy=new))
        self._rewrite()
        self._create(new)
        self._deploy(new._replace(copy=old))
        self._drop(old)
        self._deploy(new)
        self._rewrite(drop=[old.name])

    # --- their steps ------------------------------------------------------------------------------

    def _deploy(self, *changed: Form, halfway: Callable[[], None] = lambda: None) -> None:
        """Restart one worker after the other, with a class that has these forms of their facts."""
        app = self._app
        self._forms = tuple({it.fact: it for it in (*self._forms, *changed)}.values())
        for number, worker in enumerate(app.workers):
            worker.client.close()
            app.workers[number] = app.start(self._forms)
            self._note("classes deployed", (number, changed))
            if not number:
                halfway()
                # The old class changes what the new one has written, and the other way round.
                key = self._random.choice(KEYS)
                new, old = app.workers
                for writer, way in (new, "put"), (old, "revise"), (new, "revise"):
                    app.write(writer, key, way)
                app.audit()
            app.traffic()

    def _rewrite(self, drop: list[str] | None = None) -> None:
        app, cursors = self._app, list[str]()
        self._note("atomic rewrites" if app.is_atomic else "ordinary rewrites", drop)

        def rewrite(devices: Any) -> None:
            after = cursors[-1] if cursors and self._random.random() < 0.8 else None
            if after:
                self._note("rewrites resumed", after)
            devices.rewrite(drop=drop or (), after=after, progress=cursors.append)

        self._attend(rewrite, REWRITE_INTERLUDE_SHARE)
        kind = app.workers[0].kind
        for key, stored in app.audit().items():
            due = kind.model_validate(stored).model_dump()
            if stored != due:
                raise Finding(f"a rewrite has left an old form: {key} is {stored}, not {due}")
            expires = app.persist(partial(app.plain.read, key)).ttl is not None
            if expires != (key in app.ledger.expiring):
                raise Finding(f"a rewrite has changed an expiry: {key} {expires=}")

    def _create(self, form: Form) -> None:
        app = self._app
        self._note("typed creations", form.name)
        app.indexed[form.name] = form
        try:
            self._attend(lambda devices: devices.create_index(_index_of(form)))
        except UsageError as error:
            raise Finding(f"an index of the guide is refused: {error}") from None
        app.ready.add(form.name)
        app.query_all(app.workers[0])

    def _drop(self, form: Form) -> None:
        self._note("typed drops", form.name)
        del self._app.indexed[form.name]
        self._app.ready.discard(form.name)
        self._attend(lambda devices: devices.drop_index(form.name))

    def _attend(self, call: Callable[[Any], object], share: float | None = None) -> None:
        """Run a job with the present class until it returns. It gets the bucket."""
        app = self._app
        with closing((job := app.start(self._forms)).client):
            send = job.client.session.call_all
            job.client.session.call_all = partial(self._send, job, send, share)
            for _ in range(ATTEMPTS):
                try:
                    call(job.devices)
                    return
                except OperatorDied:
                    self._note("jobs that died")
                    app.audit()
                except (QuorumError, Overloaded) as error:
                    app.excuse(error)
                finally:
                    app.storms.end()
        raise Finding(f"a job fails {ATTEMPTS} times")

    def _send(self, job: Worker, send: Callable, share: float | None, messages: list) -> list:
        app, random = self._app, self._random
        if random.random() < (share or self._interlude_share):
            draw = random.random()
            if draw < 0.2:
                raise OperatorDied
            if draw < 0.2 + 2 * app.storm_share:
                app.storms.begin(job.client.address)
            else:
                app.storms.end()
                app.is_interlude = True
                app.traffic()
                app.is_interlude = False
        return send(messages)

    # --- mistakes ---------------------------------------------------------------------------------

    def _create_too_early(self, form: Form) -> None:
        """Before the rewrite, a query would miss the items that only read the default."""
        app = self._app
        app.indexed[form.name] = form
        try:
            self._attend(lambda devices: devices.create_index(_index_of(form)))
        except IndexNotReady as error:
            self._note("indexes before their rewrite", error)
            app.traffic()
        else:
            app.ready.add(form.name)
            app.query_all(app.workers[0])

    def _roll_back(self, added: Form) -> None:
        """The older class may revise items. But the index would lack one that it puts, although
        that reads the default."""
        app = self._app
        older = app.start(tuple(it for it in self._forms if it != added))
        for key in [*sorted(app.ledger.items)[:1], "new"]:
            if key in app.ledger.items:
                app.write(older, key, "revise")
            put = partial(older.put, key, app.draw_facts(older.forms))
            self._expect_refusal("puts of an older class refused", put, older)
        older.client.close()

    def _make_a_mistake(self) -> None:
        app, random = self._app, self._random
        mistakes = [self._declare_only]
        if indexed := [it for it in app.indexed.values() if app.ledger.values(it.fact)]:
            mistakes += [partial(self._deploy_in_one_step, random.choice(indexed))] * 3
        if app.declared and app.ledger.items:
            mistakes += [self._change_the_function] * 2
        if indexed and not app.declared:
            mistakes += [partial(self._store_an_unfit_item, random.choice(indexed))] * 2
            mistakes += [partial(self._store_a_misread_item, random.choice(indexed))] * 2
        random.choice(mistakes)()
        app.audit()

    def _expect_refusal(self, event: str, call: Callable[[], object], caller: Worker) -> None:
        try:
            self._app.persist(call, caller)
        except UsageError as error:
            self._note(event, error)
        else:
            raise Finding(f"a mistake has passed: none of the {event}, for {caller.forms}")

    def _deploy_in_one_step(self, old: Form) -> None:
        app, random = self._app, self._random
        renamed = old.renamed()
        aliased = renamed._replace(aliases=(old.name, renamed.name))
        new = random.choice((renamed, aliased, old.retyped()._replace(is_lenient=True)))
        rogue = app.start(tuple(new if it.fact == old.fact else it for it in self._forms))
        value = new.stored(app.ledger.values(old.fact)[0])
        calls = [
            partial(rogue.put, random.choice(KEYS), app.draw_facts(rogue.forms)),
            partial(rogue.query, old.name, value, None),
        ]
        for call in random.sample(calls, len(calls)):
            self._expect_refusal("classes refused", call, rogue)
        rogue.client.close()

    def _declare_only(self) -> None:
        app = self._app
        unstored = Index("unstored", field="mark", unique=True)
        rogue = Worker(self._ring, self._forms, [*app.declared, unstored])
        put = partial(rogue.put, KEYS[0], app.draw_facts(rogue.forms))
        self._expect_refusal("declarations refused", put, rogue)
        rogue.client.close()

    def _change_the_function(self) -> None:
        changed = Index(BY_FUNCTION.name, lambda it: facts_of(it)[UNIQUE] + "!", unique=True)
        rogue = Worker(self._ring, self._forms, [changed])
        create = partial(rogue.devices.create_index, changed)
        self._expect_refusal("functions refused", create, rogue)
        rogue.client.close()

    def _store_a_misread_item(self, indexed: Form) -> None:
        """After a class has read all items, a script stores one that this class reads wrongly."""
        app, value = self._app, text_of(2**101)
        form = next(it for it in self._forms if it.fact == indexed.fact)._replace(misreads=value)
        rogue = app.start(tuple(form if it.fact == form.fact else it for it in self._forms))
        query = partial(rogue.query, form.name, form.stored(text_of(2**100)), None)
        for _ in range(2):
            app.persist(query, rogue)
        facts = app.draw_facts(self._forms) | {UNIQUE: value, form.fact: value}
        stored = class_of(self._forms)(**fields_for(self._forms, facts)).model_dump()
        app.persist(partial(app.plain.put, "misread", stored))
        self._expect_refusal("misread items", query, rogue)
        app.persist(partial(app.plain.delete, "misread"))
        app.persist(query, rogue)
        rogue.client.close()

    def _store_an_unfit_item(self, form: Form) -> None:
        """A script without the class stores a match whose mark no class or index can take."""
        app = self._app
        worker, facts = app.workers[0], app.draw_facts(self._forms)
        unfit = fields_for(self._forms, facts) | {"mark": {"odd": 1}}
        app.persist(partial(app.plain.put, "unfit", unfit))
        query = partial(worker.query, form.name, form.stored(facts[form.fact]))
        try:
            app.persist(partial(query, self._random.choice((None, 1))), worker)
        except InvalidValue as error:
            self._note("unreadable matches", error)
        else:
            raise Finding("a query leaves out a match that its class cannot read")
        create = partial(worker.devices.create_index, Index("mark", field="mark"))
        self._expect_refusal("odd items", create, worker)
        app.persist(partial(app.plain.drop_index, "mark"))
        app.persist(partial(app.plain.delete, "unfit"))


def _index_of(form: Form) -> Index:
    return Index(form.name, field=form.name, unique=form.fact == UNIQUE)
