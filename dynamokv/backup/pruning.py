"""Retention: which backups ``keep`` leaves in a target, and the deletion of all other files.

Rules:
    - ``keep`` counts only the backups of the ring that was just backed up. Otherwise a ring that
      has lost its data, and started anew, would delete the backups from which to restore it.
    - A *good* backup has a snapshot and all its files. The last ``keep`` good ones stay too, so
      that bad ones never displace them.
    - Manifests are deleted first, and then the files that no manifest refers to. So an interrupted
      pruning leaves surplus files, never a backup with a missing file.
    - A file is deleted only if a manifest names it, or it begins with the magic bytes of a backup.
      Other programs also name their folders after the time.
    - A folder that cannot be read may be a backup of another user, and a later unfinished backup
      may still be running. No older data file is deleted, because they may refer to it.
"""

from __future__ import annotations

from contextlib import suppress

from dynamokv.backup.catalog import MANIFEST, BackupManifest, Catalog, folder_of
from dynamokv.backup.folders import AccessDenied, Archived
from dynamokv.errors import BackupDamaged, BackupError


def prune(catalog: Catalog, newest: str, keep: int | None) -> list[str]:
    """Delete the backups beyond the last ``keep``, and the files that no backup needs.

    Args:
        newest: the backup that was just made.
        keep: None keeps all backups.

    Returns:
        The names of the deleted backups.

    Raises:
        BackupDamaged: the needs of a backup are unknown. Nothing was deleted.
        BackupError: a file cannot be deleted.
    """
    manifests = dict[str, BackupManifest | BackupDamaged]()
    for name in catalog.finished:
        try:
            manifests[name] = catalog.manifest(name)
        except BackupDamaged as error:
            manifests[name] = error
    gone = _surplus(catalog, manifests, newest, keep) if keep else []
    needed, named = set[str](), set[str]()
    for name, manifest in manifests.items():
        if isinstance(manifest, BackupManifest):
            (named if name in gone else needed).update(manifest.sizes, [f"{name}/{MANIFEST}"])
        elif name not in gone:
            raise BackupDamaged(
                f"the backup {newest} is complete, but old backups were not deleted, because "
                f"{manifest}"
            ) from manifest
    try:
        _delete_all_but(catalog, needed, named, gone, newest)
    except BackupError as error:
        # Credentials that may not delete are common. Without ``keep``, nobody has asked for that.
        if keep or not isinstance(error, AccessDenied):
            raise BackupError(
                f"the new backup is complete, but older files remain, because {error}"
            ) from error
    catalog.refresh()
    return [name for name in gone if name not in catalog.finished]


def _surplus(
    catalog: Catalog, manifests: dict[str, BackupManifest | BackupDamaged], newest: str, keep: int
) -> list[str]:
    """The backups that ``keep`` deletes. One with a damaged manifest counts for any ring."""
    readable = {name: it for name, it in manifests.items() if isinstance(it, BackupManifest)}
    if newest not in readable:
        return []
    ring = readable[newest].ring
    own = [it for it in manifests if it not in readable or readable[it].ring == ring]
    good = [it for it in own if it in readable and _is_good(catalog, readable[it])]
    return [it for it in own[:-keep] if it not in good[-keep:] and it != newest]


def _is_good(catalog: Catalog, manifest: BackupManifest) -> bool:
    has_files = manifest.sizes.items() <= catalog.sizes.items()
    return manifest.consistent is not False and has_files and not catalog.has_unsound(manifest)


def _delete_all_but(
    catalog: Catalog, needed: set[str], named: set[str], gone: list[str], newest: str
) -> None:
    """``named``: the files that the manifests of the backups in ``gone`` name."""
    running = [it for it in catalog.unfinished if it > newest]
    unknown = max([*catalog.unreadable, *running], default="")  # names sort by time
    manifests = [f"{name}/{MANIFEST}" for name in gone]
    others = [it for it in catalog.sizes if it not in needed and it not in manifests]
    withheld = {it for it in others if it.endswith(".data") and it < unknown}
    for name in (*manifests, *others):
        if name not in withheld and folder_of(name) not in running:
            with suppress(Archived):  # whose it is cannot be told
                if name in named or catalog.is_own(name):
                    catalog.target.delete(name)
    if withheld and unknown in catalog.unreadable:
        raise AccessDenied(
            f"the folder {unknown} may need them, and {catalog.unreadable[unknown]}, or move the "
            "folder away"
        )
