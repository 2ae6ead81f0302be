"""Decode a type while another thread is in the middle of decoding it for the first time.

Before 0.23, msgspec cached its description of a struct before it had filled in the fields. Evaluating their annotations
runs Python code, so another thread could use the incomplete description and segfault. This program pauses the first
thread at exactly that point.
"""

import threading

import msgspec

TIMEOUT_S = 60
paused, resumed = threading.Event(), threading.Event()


def pause_other_threads():
    if threading.current_thread() is not threading.main_thread():
        paused.set()
        resumed.wait(TIMEOUT_S)
    return int


class Inner(msgspec.Struct):
    number: "pause_other_threads()"


class Outer(msgspec.Struct):
    inner: Inner


def decode():
    return msgspec.json.decode(b'{"inner": {"number": 1}}', type=Outer)


if __name__ == "__main__":
    threading.Thread(target=decode).start()
    assert paused.wait(TIMEOUT_S)
    assert decode() == Outer(Inner(1))
    resumed.set()
