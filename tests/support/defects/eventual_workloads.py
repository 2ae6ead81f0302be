"""Custom workloads for eventually consistent registers. They take no part in audits."""

from splitbrain.harness.workloads.register import EventualRegister


class Unaudited(EventualRegister):
    name = "unaudited"
    is_auditable = varies_data = False


class NeedsFinalReads(Unaudited):
    name = "needs-final-reads"
    is_repeatable = can_be_eventual = True

    def check(self, history, budget):
        assert any(operation.f == "final-read" for operation in history)
        return super().check(history, budget)
