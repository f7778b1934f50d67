"""Select the faults, episodes and tenures that plots and pages show as bands, and arrange them."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import groupby

from msgspec.structs import replace

from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.text import sanitize_line
from weaklink.harness.history.formatting import format_unquoted
from weaklink.harness.history.history import History
from weaklink.harness.history.op import PROPERTY_F
from weaklink.nemesis.catalog import MEMBERSHIP
from weaklink.nemesis.recorded import intervals as fault_intervals
from weaklink.nemesis.recorded.episodes import RecordedEpisode, find_episodes
from weaklink.nemesis.recorded.intervals import (
    EPISODE_KIND,
    TENURE_KIND,
    FaultInterval,
    NemesisEvent,
    select_faults,
)
from weaklink.nemesis.recorded.tenures import find_tenures


def find_activity_end(history: History) -> Nanos:
    """Return where a time axis ends, which is before a long wait for properties."""
    if not any(history.observations(PROPERTY_F)):
        return history.end_time
    times = [call.end_time for call in history.calls]
    times += [history.ops[position].time for position in history.fault_positions]
    last = max(times, default=0)
    return round(last * 1.05) if 0 < 2 * last < history.end_time else history.end_time


def list_display_events(history: History) -> list[NemesisEvent]:
    """Return a history's nemesis events in order, with their text sanitized for display."""
    return [_sanitize_event(event) for event in fault_intervals.nemesis_events(history)]


def _sanitize_event(event: NemesisEvent) -> NemesisEvent:
    """Return a copy of a nemesis event whose text fields are safe to display in a plot."""
    if event.state:
        shape = sanitize_line(event.description)
    elif event.description:
        shape = format_unquoted(event.description, 40)
    else:
        shape = ""
    return replace(
        event, f=sanitize_line(event.f), description=shape, reason=sanitize_line(event.reason)
    )


def list_fault_bands(history: History) -> list[FaultInterval]:
    """Return a history's fault intervals by start time, with labels sanitized for display.

    The removal of a member is shown from its request, so that faults during it overlap its band.
    """
    request_times = {
        (event.f, event.package, event.completed_at): event.invoked_at
        for event in fault_intervals.nemesis_events(history)
        if event.f == MEMBERSHIP.start_op
    }
    bands = (
        replace(
            band,
            label=sanitize_line(band.label),
            start=request_times.get((band.f, band.package, band.start), band.start),
        )
        for band in fault_intervals.find_fault_intervals(history, for_display=True)
    )
    return sorted(bands, key=lambda band: band.start)


def list_background_bands(history: History) -> list[FaultInterval]:
    """Return the intervals to show in a plot's background: episodes, faults and tenures."""
    return [
        *map(_make_episode_band, find_episodes(history)),
        *list_fault_bands(history),
        *find_tenures(history),
    ]


def _make_episode_band(episode: RecordedEpisode) -> FaultInterval:
    number = episode.header.number
    return FaultInterval(
        EPISODE_KIND,
        "",
        sanitize_line(f"{number}: {episode.label}"),
        episode.start,
        episode.end,
        ended=episode.outcome is not None,
        detail=sanitize_line(episode.header.name),
        number=str(number),
        short_labels=(f"{number}: {episode.header.name}", f"{number}"),
    )


def list_episode_names(bands: Sequence[FaultInterval]) -> list[str]:
    """Return a key to the numbers of the episodes among `bands`, with entries like "3-4 pause"."""
    episodes = [band for band in bands if band.kind == EPISODE_KIND]
    entries = []
    for name, group in groupby(episodes, key=lambda band: band.detail):
        first, *rest = group
        numbers = f"{first.number}-{rest[-1].number}" if rest else first.number
        entries.append(f"{numbers} {name}")
    return entries


def name_row(row: Sequence[FaultInterval]) -> str:
    """Return what a result of `pack_into_rows` shows."""
    return {EPISODE_KIND: "episodes", TENURE_KIND: "roles"}.get(row[0].kind, "faults")


def pack_into_rows(bands: Sequence[FaultInterval]) -> list[list[FaultInterval]]:
    """Arrange fault intervals in rows, so that no two in a row overlap in time.

    Faults of different kinds, or from different nemesis packages, never share a row, unless they
    belong to episodes. Those have dozens of packages, of which only a few are active at once.
    """
    has_episodes = any(band.kind == EPISODE_KIND for band in bands)
    by_kind: dict[tuple[str, str], list[list[FaultInterval]]] = {}
    for band in bands:
        shares_rows = has_episodes and band.kind not in (EPISODE_KIND, TENURE_KIND)
        kind_rows = by_kind.setdefault(("", "") if shares_rows else (band.kind, band.package), [])
        row = next((candidate for candidate in kind_rows if candidate[-1].end <= band.start), None)
        if row is None:
            kind_rows.append([band])
        else:
            row.append(band)
    return [row for kind_rows in by_kind.values() for row in kind_rows]


def select_overlapping(
    bands: Sequence[FaultInterval], start: Nanos, end: Nanos
) -> list[FaultInterval]:
    """Return the fault intervals that overlap the time range from `start` to `end`.

    One that never ended also covers the time after the history, in which a node may still fail.
    """
    return [band for band in bands if band.start <= end and (band.end >= start or not band.ended)]


def merge_bands(bands: Sequence[FaultInterval]) -> list[FaultInterval]:
    """Merge overlapping faults of the same kind, so that their shading does not add up."""
    merged: list[FaultInterval] = []
    last_index_by_kind: dict[str, int] = {}
    for band in sorted(select_faults(bands), key=lambda b: (b.start, b.end)):
        i = last_index_by_kind.get(band.kind)
        if i is not None and band.start <= merged[i].end:
            last = merged[i]
            merged[i] = replace(last, end=max(last.end, band.end), ended=last.ended and band.ended)
        else:
            last_index_by_kind[band.kind] = len(merged)
            merged.append(band)
    return merged
