"""The classes of an application over its releases, as the guide to typed buckets changes them.

A *fact* is what a field means to the application, whatever its name and type in one release. Its
value is the text of a UUID, so that any field may be stored as either. The *mark* is a further
field, which tells the writes apart and never changes its form.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import cache, partial
from typing import Annotated, Any, Final, NamedTuple
from uuid import UUID

from pydantic import (
    AfterValidator,
    AliasChoices,
    BaseModel,
    BeforeValidator,
    Field,
    create_model,
    model_serializer,
)

type Facts = dict[str, Any]

REQUIRED: Final = ...


def text_of(number: int) -> str:
    return str(UUID(int=number))


def _as(kind: type, value: object) -> Any:
    return value if value in (None, REQUIRED) else kind(str(value))


class Form(NamedTuple):
    """How one class has a fact.

    Attributes:
        aliases: the stored names that it reads, if they are more than ``name``.
        is_lenient: it reads a UUID as text.
        copy: the form in which its serializer also stores the fact.
        misreads: if set, it has a validator, which reads this value as another one.
    """

    fact: str
    name: str
    kind: type = str
    default: Any = REQUIRED
    aliases: tuple[str, ...] = ()
    is_lenient: bool = False
    copy: Form | None = None
    misreads: str | None = None

    def stored(self, value: object) -> Any:
        """A value of the fact in this form's type."""
        return _as(self.kind, value)

    def renamed(self) -> Form:
        return self._replace(name=f"{self.name}_new")

    def retyped(self) -> Form:
        return self._replace(kind=UUID if self.kind is str else str)


type Forms = tuple[Form, ...]

FORMS: Final[dict[type, Forms]] = {}
"""Those of each class."""


@cache
def class_of(forms: Forms) -> type[BaseModel]:
    """The model with these fields."""
    copies = [(it.name, it.copy) for it in forms if it.copy]

    class Copying(BaseModel):
        @model_serializer(mode="wrap")
        def with_copies(self, dump):
            return dump(self) | {it.name: it.stored(getattr(self, name)) for name, it in copies}

    fields = {it.name: _field(it) for it in forms}
    made = create_model("Device", __base__=Copying if copies else BaseModel, mark=int, **fields)
    FORMS[made] = forms
    return made


def _field(form: Form) -> tuple[Any, Any]:
    kind: Any = form.kind
    if form.is_lenient and kind is str:
        kind = Annotated[str, BeforeValidator(str)]
    if form.misreads is not None:
        kind = Annotated[kind, AfterValidator(partial(_misread, form))]
    alias = AliasChoices(*form.aliases) if form.aliases else None
    field = Field(form.stored(form.default), validation_alias=alias)
    return (kind | None if form.default is None else kind), field


def _misread(form: Form, value: object) -> object:
    return form.stored(text_of(2**100)) if str(value) == form.misreads else value


def fields_for(forms: Forms, facts: Mapping[str, Any]) -> dict[str, Any]:
    """The fields that have these facts and their mark."""
    fields = {it.name: it.stored(facts[it.fact]) for it in forms if it.fact in facts}
    return {"mark": facts["mark"], **fields}


def facts_of(device: Any) -> Facts:
    """What an object says."""
    facts = {it.fact: _as(str, getattr(device, it.name)) for it in FORMS[type(device)]}
    return {"mark": device.mark, **facts}
