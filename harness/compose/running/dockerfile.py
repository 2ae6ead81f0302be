"""Replace the images that a Dockerfile names. A port of BuildKit's parser reads it, as the builder would."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping

from e2b_dockerfile_utils import DockerfileInstruction, ShellLex, parse_dockerfile_ast, parse_words

from splitbrain.harness.compose.model.program import Model

Rebase = Callable[[str], str | None]
"""Returns the replacement of an image; None if it stays."""

_SOURCE = r"(?i)(^--from=|^--mount=(?:.*,)?from=)([^,]+)"
"""What precedes a stage or an image in a flag, and its name: `--from=base` or `--mount=ro,from=base,target=/b`."""


def replace_images(text: str, build: Model, predefined: Mapping[str, str], rebase: Rebase) -> str:
    """Return the Dockerfile with other images after `FROM`, `--from` and `--mount`. Raises ValueError if it is invalid.

    `build` is that of a service, and `predefined` has the arguments that the builder sets, such as `TARGETARCH`.
    """
    parsed = parse_dockerfile_ast(text)
    rewriter = _Rewriter(parsed.instructions, parsed.escape_token, build, predefined, rebase)
    lines = text.split("\n")
    for instruction in parsed.instructions:
        rewritten = rewriter.rewrite(instruction)
        if rewritten == instruction.original:
            continue
        first = instruction.start_line - 1
        heredoc_lines = sum(heredoc.content.count("\n") + 1 for heredoc in instruction.heredocs)
        end = instruction.end_line - heredoc_lines
        # Empty lines stand in for the continued ones, so that the builder's errors have the team's line numbers.
        padding = [""] * (end - first - 1)
        lines[first:end] = [*padding, rewritten]
    return "\n".join(lines)


class _Rewriter:
    """A rewriter of one Dockerfile, which must be given the instructions in order."""

    def __init__(
        self,
        instructions: list[DockerfileInstruction],
        escape: str,
        build: Model,
        predefined: Mapping[str, str],
        rebase: Rebase,
    ) -> None:
        self._escape = escape
        self._rebase = rebase
        self._contexts = build.get("additional_contexts", ())
        self._given = {name: value for name, value in build.get("args", {}).items() if value is not None}
        self._arguments = {name: self._given.get(name, value) for name, value in predefined.items()}
        """Those from before the first stage. No others apply to the names of images."""
        self._stages = [_name_stage(instruction) for instruction in instructions if instruction.name == "FROM"]
        self._begun_stages: list[str | None] = []

    def rewrite(self, instruction: DockerfileInstruction) -> str:
        """Return the instruction on one line, without its heredocs."""
        if instruction.name == "ARG" and not self._begun_stages:
            for declaration in instruction.args:
                self._declare(declaration)
        if instruction.name == "FROM" and instruction.args:
            return self._rewrite_base(instruction)
        if instruction.name == "ONBUILD":
            return self._rewrite_trigger(instruction)
        return self._rewrite_flags(instruction)

    def _declare(self, declaration: str) -> None:
        name, has_default, default = declaration.partition("=")
        if name in self._given:
            self._arguments[name] = self._given[name]
        elif has_default:
            self._arguments[name] = self._expand(default)

    def _rewrite_base(self, instruction: DockerfileInstruction) -> str:
        reference, *naming = instruction.args
        # Only earlier stages count: in `FROM base AS base`, the first `base` is an image.
        tag = self._find_replacement(reference, self._begun_stages)
        self._begun_stages.append(_name_stage(instruction))
        if tag is None:
            return instruction.original
        return " ".join(["FROM", *instruction.flags, tag, *naming])

    def _rewrite_trigger(self, instruction: DockerfileInstruction) -> str:
        """Rewrite what follows `ONBUILD`, which the parser leaves as it is."""
        _keyword, trigger = instruction.original.split(maxsplit=1)
        [parsed] = parse_dockerfile_ast(f"# escape={self._escape}\n{trigger}").instructions
        return instruction.original.replace(parsed.original, self._rewrite_flags(parsed))

    def _rewrite_flags(self, instruction: DockerfileInstruction) -> str:
        line = instruction.original
        _keyword, *spellings = parse_words(line, self._escape)  # unlike the flags, these still have their quotes
        for flag, spelling in zip(instruction.flags, spellings, strict=False):
            source = re.match(_SOURCE, flag)
            if source is None:
                continue
            if tag := self._find_replacement(source[2], self._stages):
                name, _, value = f"{source[1]}{tag}{flag[source.end() :]}".partition("=")
                line = line.replace(spelling, f'{name}="{value}"', 1)
        return line

    def _find_replacement(self, reference: str, stages: list[str | None]) -> str | None:
        name = self._expand(reference)
        if name.lower() in stages or name in self._contexts:
            return None
        return self._rebase(name)

    def _expand(self, word: str) -> str:
        return ShellLex(self._escape, env=self._arguments, skip_unset_env=False).process_word(word)


def _name_stage(instruction: DockerfileInstruction) -> str | None:
    """Return `builder` for `FROM golang AS Builder`."""
    return instruction.args[2].lower() if len(instruction.args) == 3 else None
