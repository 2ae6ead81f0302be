"""The crash reports of Erlang and Elixir. A supervisor restarts most processes that crash, so none is a proof.

exception error: no match of right hand side value {error,eof}
  in function  kv_index:read_header/2 (src/kv_index.erl, line 211)
  in call from kv_spool:init/1 (src/kv_spool.erl, line 80)
"""

from __future__ import annotations

import re

from .frames import Frame, blame
from .report import ERROR, Format, Report

_LIBRARY = (
    r":?(?:erlang|lists|maps|ets|dets|file|binary|gen\w*|proc_lib|supervisor|application\w*|init)[:.]"
    r"|(?:Enum|Map|Keyword|List|Kernel|GenServer|File|Task)\."
)
_ATOM = r"[a-z]\w*(?=[,}])"
_MAX_TAGS = 3
_BEFORE_REASON = (
    r"^(?:\*\* Reason for termination ==|init terminating in do_boot \(|Runtime terminating during boot \()"
)


def _read_exception(first: str, body: str) -> Report | None:
    kind, _, message = first.partition("exception ")[2].partition(": ")
    functions = re.findall(r"in (?:function|call from) +(\S+)/\d+", body)
    return _build_report(f"exception {kind}", functions, message)


def _read_elixir(first: str, body: str) -> Report | None:
    kind, _, message = first.partition("** (")[2].partition(") ")
    return _build_report(kind, re.findall(r"(?m)(\S+)/\d+$", body), message)


def _read_reason(first: str, body: str) -> Report | None:
    """Read a term such as `{{badmatch,{error,eof}},[{kv_index,read_header,2,[{file,"kv_index.erl"}]}]}`."""
    term = re.sub(r"\s", "", re.sub(_BEFORE_REASON, "", first) + body).removeprefix("**")
    functions = [f"{module}:{function}" for module, function in re.findall(r"\{(\w+),([\w'/-]+),[\d\[]", term)]
    return _build_report("exception exit", functions, term)


def _build_report(kind: str, functions: list[str], message: str) -> Report | None:
    """Without a function of the program, the report is that of a supervisor, and only repeats an earlier report."""
    names = (re.sub(r"'-(\w+)/.*", r"\1", function) for function in functions)  # a closure is `'-init/1-fun-0-'`
    function = blame(Frame(name, bool(re.match(_LIBRARY, name))) for name in names)
    return Report(ERROR, kind, function, _keep_tags(message)) if function else None


def _keep_tags(message: str) -> str:
    """Reduce a term to the atoms with which it begins, such as `error eof`. The rest of a term is values."""
    text, term = re.split(r"(?=#?[{\[]|<<)|$", message, maxsplit=1)
    tags = re.match(rf"(?:[{{,:]+{_ATOM})*", term)
    return " ".join([text.strip(), *re.findall(r"\w+", tags[0] if tags else "")[:_MAX_TAGS]])


FORMATS = (
    Format(
        r"exception (?:error|exit|throw): ",
        r"(?:.*\n){0,30}?.* in function .*\n(?:.* (?:in call from|called as) .*\n)*+",
        _read_exception,
    ),
    Format(r"^\*\* \(\w[\w.]*\) ", r"(?:.*\n){0,10}?(?: +\S.*\n)++", _read_elixir),
    Format(_BEFORE_REASON, r"(?:\*\* .*\n)?(?: .*\n)*+", _read_reason),
)
