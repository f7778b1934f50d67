"""What a failure is called: its cause, without what differs from one run to the next.

A name that says too little makes a new bug look known. One that says too much makes a known bug
look new every night. So a name keeps the whole statement, and loses who, when and which value.
"""

from __future__ import annotations

import re

LOOKED_AT = 2_000  # characters of a cause: it may end in a log, whose lines may be of any length
LONGEST = 200  # characters of a name


def _rules(*rules: tuple[str, str]) -> tuple[tuple[re.Pattern[str], str], ...]:
    return tuple((re.compile(pattern), words) for pattern, words in rules)


_VALUES = _rules(
    (r"(?<!\w)'[^']*'|\"[^\"]*\"", "#"),
    (r"(?<=\w )(?:nothing|null|true|false)\b", "#"),
    (r"(?:\bnode )?\b[nmz]\d+\b", "node"),
    (r"(?<![\w.])-?\d(?:[\d,.]*\d)?(?:\s?(?:(?:ns|us|ms|s|m|h)\b|%)|\b(?!-))", "#"),
    (r"(?<![\w/-])(?:/[\w./+-]*|(?!G\d)[\w/-]*\d[\w/-]*)", "#"),  # paths, ids; G1a is an anomaly
    (r"[ \t]+", " "),
)
# From the inside out: lists and maps, and what is said in parentheses of this run, which
# leaves a mark for the parentheses around it.
_BRACKETS = _rules(
    (r"\[[^\[\]]*\]|\{[^{}]*\}", "#"),
    (r" ?\((?=\)|[^()]*(?:[#\0]|\bnode\b))[^()]*\)", "\0"),
)
_DEEPEST = 4
_CIRCUMSTANCES = _rules(
    (r" by process #| of key #| through node|,? (?:at|still after|line) #(?=[,:]|$| and)", ""),
    (r"^key #: |, so not [^:]*|(?<=node), \w+ of epoch #,", ""),
    (r", (?:# after|after|at the same moment as) .* had .*", ", after another operation"),
    (r"only the failed \w+(?: \([^()]*\))? asked", "only a failed operation asked"),
    (r"(#|\bnode)(?:(?:,| and| or| \|| ->)? (?:\1(?: more)?|\.\.\.))+", r"\1"),  # one, or several
    (r"^found\b(?!.*, (?:not|though) ).*", "found #"),  # rows that a promise does not allow
    (r"# (\w+) is\b", r"# \1s are"),
    (r": #$", ""),
)
_COLON = re.compile(r":(?:\s|$)")
_VARIED = re.compile(r"#|\bnode\b")
# What a program died of, in the last lines of its log.
_DIED_OF = re.compile(r"\n *(?:(panic: .*)|([\w.]*(?:Error|Exception))\b.*\s*\Z)")


def reason(cause: str | None, *, whole: bool = False) -> str:
    """The general part of a cause. What follows a semicolon tells of this run only. So does what
    follows the name of a rule and a colon, unless the `whole` of it is wanted.

    >>> reason("read by process 3 returned 7 at 3.25 s, which nobody had written; in a partition")
    'read returned #, which nobody had written'
    >>> reason("lost update: process 6 and process 0 both made 2")
    'lost update'
    >>> reason("one vote a term: n1 forgot that it voted for n5", whole=True)
    'one vote a term: node forgot that it voted for node'
    """
    cause = (cause or "").strip()
    text = _changed(cause[:LOOKED_AT].partition("\n")[0], _VALUES + _BRACKETS * _DEEPEST)
    text = re.split(r";(?:\s|$)", text.replace("\0", ""), maxsplit=1)[0]
    text = _changed(text if whole else _rule(text), _CIRCUMSTANCES).strip(" :,")
    if whole and (died := _DIED_OF.search(cause[-LOOKED_AT:])):
        text += f": {reason(died[1] or died[2], whole=True)}"
    return text[:LONGEST]


def _changed(text: str, rules: tuple[tuple[re.Pattern[str], str], ...]) -> str:
    for pattern, words in rules:
        text = pattern.sub(words, text)
    return text


def _rule(text: str) -> str:
    """The text up to the colon after which it tells of this run. A label such as "job #" is not
    yet the rule."""
    general, *more = _COLON.split(text)
    for part in more:
        is_label = len(general.split()) <= 2 and general.endswith(("#", "node"))
        if _VARIED.search(part) and not is_label:
            break
        general += f": {part}"
    return general


def normalize_message(text: str) -> str:
    """Remove the parts of another program's message that vary between runs."""
    return reason(text, whole=True)
