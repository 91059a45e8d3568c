"""Retention: after a new backup, deletes the backups beyond the last ``keep``, and unneeded files.

A backup is a folder that is named after its time. Its *manifest* is written last, and names all
files that the backup needs. Backups are incremental, so those may include *data files* (files of
records) in older folders, and an old folder cannot simply be deleted. A backup *has a snapshot*
(``consistent``) if it has read its atomic keys at one instant, and so holds no half transaction.

Rules:
    - ``keep`` counts only the backups of the ring that was just backed up. Otherwise a ring that
      has lost its data, and started anew, would delete the backups from which to restore it.
    - The last ``keep`` backups stay. So do the last ``keep`` that have a snapshot and all their
      files, so that faulty backups never displace the good ones.
    - Manifests are deleted first, and then the files that no manifest refers to. So an interrupted
      pruning leaves surplus files, never a backup with a missing file.
    - A file is deleted only if a manifest names it, or it begins with the magic bytes of a backup.
      Other programs also name their folders after the time.
    - A folder that cannot be read may be a backup of another user, and a later unfinished backup
      may still be running. Either may refer to any older data file, so no older data file is
      deleted.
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
        BackupDamaged: the manifest of a backup that stays is damaged, so it is unknown which files
            that backup needs. Nothing was deleted.
        BackupError: a file cannot be deleted.
    """
    manifests = dict[str, BackupManifest | BackupDamaged]()
    for name in catalog.finished:
        try:
            manifests[name] = catalog.manifest(name)
        except BackupDamaged as error:
            manifests[name] = error
    gone = _surplus(catalog, manifests, newest, keep) if keep else []
    needed = set[str]()  # the files of the backups that stay
    of_deleted = set[str]()  # the files of the backups that go
    for name, manifest in manifests.items():
        if isinstance(manifest, BackupManifest):
            files = of_deleted if name in gone else needed
            files.update(manifest.sizes, [f"{name}/{MANIFEST}"])
        elif name not in gone:
            raise BackupDamaged(
                f"the backup {newest} is complete, but old backups were not deleted, because "
                f"{manifest}"
            ) from manifest
    try:
        _delete_all_but(catalog, needed, of_deleted, gone, newest)
    except BackupError as error:
        # Credentials that may not delete are common. That is an error only if ``keep`` was given.
        if keep or not isinstance(error, AccessDenied):
            raise BackupError(
                f"the new backup is complete, but older files remain, because {error}"
            ) from error
    catalog.refresh()
    return [name for name in gone if name not in catalog.finished]


def _surplus(
    catalog: Catalog, manifests: dict[str, BackupManifest | BackupDamaged], newest: str, keep: int
) -> list[str]:
    """The backups that ``keep`` deletes. A backup with a damaged manifest is counted as a backup of
    this ring, because its ring is unknown.
    """
    readable = {name: it for name, it in manifests.items() if isinstance(it, BackupManifest)}
    if newest not in readable:
        return []
    ring = readable[newest].ring
    own = [name for name in manifests if name not in readable or readable[name].ring == ring]
    good = [name for name in own if name in readable and _is_good(catalog, readable[name])]
    staying = {newest, *own[-keep:], *good[-keep:]}  # the names are sorted, oldest first
    return [name for name in own if name not in staying]


def _is_good(catalog: Catalog, manifest: BackupManifest) -> bool:
    """Whether a backup has all its files, none of which was found damaged, and has a snapshot.
    ``consistent`` is None if the manifest does not say, and that counts as a snapshot."""
    has_files = manifest.sizes.items() <= catalog.sizes.items()
    return manifest.consistent is not False and has_files and not catalog.has_unsound(manifest)


def _delete_all_but(
    catalog: Catalog, needed: set[str], named: set[str], gone: list[str], newest: str
) -> None:
    """Delete the manifests of the backups in ``gone``, and then all files that are not ``needed``.
    ``named`` has the files that those manifests name, which are known to belong to a backup."""
    running = [name for name in catalog.unfinished if name > newest]
    # The latest folder for which it is unknown which files it needs. It may refer to any older data
    # file. Names sort by time, so the older files are those with smaller names.
    unknown = max([*catalog.unreadable, *running], default="")
    manifests = [f"{name}/{MANIFEST}" for name in gone]
    others = [name for name in catalog.sizes if name not in needed and name not in manifests]
    withheld = {name for name in others if name.endswith(".data") and name < unknown}
    for name in (*manifests, *others):
        if name not in withheld and folder_of(name) not in running:
            with suppress(Archived):  # It cannot be read, so it may be another program's file.
                if name in named or catalog.is_own(name):  # ``is_own`` reads the magic bytes
                    catalog.target.delete(name)
    if withheld and unknown in catalog.unreadable:
        raise AccessDenied(
            f"the folder {unknown} may need them, and {catalog.unreadable[unknown]}, or move the "
            "folder away"
        )
