"""Commands of CI systems, and how their runners find them in a log."""

import re

COMMANDS = [
    "::error::planted",
    "##[error]planted",
    "x\r  ::add-mask::planted",
    "x ##vso[task.complete]planted",
    "x ##teamcity[planted]",
    "section_start:1:planted",
]


def find_commands(log):
    lines = re.split("[\r\n]", log)
    marks = ("##[", "##vso[", "##teamcity[", "section_start:", "section_end:")
    return [line for line in lines if line.lstrip().startswith("::") or any(mark in line for mark in marks)]
