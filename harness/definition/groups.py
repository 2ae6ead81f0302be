"""The headings under which `--help` and the reference list the options of a command."""

from enum import StrEnum


class Group(StrEnum):
    """A heading in the help of a command. The help shows the groups in the order of this class.

    Each option names its group where the option is declared. An option that names no group is listed under `OTHER`,
    so that the first group of a command stays short.
    """

    COMMON = "Common options"
    CHECK = "Checking a history"
    SYSTEM = "The system and its clients"
    FAULTS = "Faults"
    REPRODUCTION = "Reproducing a failure"
    INSPECTION = "Inspecting a run in vm"
    CAMPAIGN = "The campaign"
    GATE = "The gate"
    REPORTS = "Reports for CI"
    COVERAGE = "Coverage that the gate requires"
    MACHINES = "Several machines"
    CHECK_DETAILS = "More ways to check"
    FORMAT = "Reading the file"
    MAPPING = "Mapping your own log"
    LEASES = "Leases"
    FILE_LIMITS = "Limits for each file"
    TIMEOUTS = "Timeouts"
    HOSTS = "Docker and SSH"
    OUTPUT = "Files and output"
    OTHER = "Other options"
