"""A store whose data is on n1, to which the other nodes forward. A *rule* says which whole requests are refused.

Only n2 may be killed. Its restart is when defects begin.
"""

import json
import os
import socket
import socketserver
import sys
import threading
import time

data, updated_s, lock = {}, {}, threading.Lock()
state = {"began_s": time.monotonic(), "restart_s": None, "old": set(), "early": set(), "count": 0}


def list_keys(f, args, is_written=False):
    if f == "transact":
        return [key for action, key, _ in args[0] if action != "r" or not is_written]
    if f in ("read", "poll", "balances") and is_written:
        return []
    return args[:2] if f == "transfer" else args[:1]


def is_refused(rule, node, f, args):
    is_broken = state["restart_s"] is not None
    keys = list_keys(f, args)
    written = list_keys(f, args, is_written=True)
    match rule:
        case "mostly-down":
            return is_broken and (time.monotonic() - state["restart_s"]) % 5 > 1
        case "mostly-down-at-one":
            return node == "n2" and is_refused("mostly-down", node, f, args)
        case "cross-shard":
            return is_broken and len({key % 2 for key in written}) > 1
        case "mixed":
            return is_broken and bool(written) and keys != written
        case "frozen-account":
            return is_broken and "d" in written
        case "dead":
            return is_broken and node == "n2"
        case "quota":
            return len(data) >= 20 and not data.keys() >= set(written)
        case "chain":
            return node != ("n1" if written else "n3")
        case "later-placement":
            holders = ("n2", "n3") if is_broken and keys[0] not in state["old"] else ("n1", "n2")
            return keys[0] in data and node not in holders
        case "new-keys-at-one":
            return is_broken and node == "n2" and keys[0] not in state["old"]
        case "oldest-keys-at-one":
            # If the calm deletes its first eight keys, it stores eight more.
            return is_broken and node == "n2" and keys[0] in (3, 11)
        case "placed-while-late":
            if is_broken and time.monotonic() - state["restart_s"] < 4:
                state["early"].update(set(written) - set(data))
                return node == "n2"
            return node == "n2" and keys[0] in state["early"]
        case "uneven-replicas":
            first_key = min(data, default=0)
            count = 1 if is_broken and keys[0] not in state["old"] else 2 + (keys[0] - first_key) % 2
            return int(node[1]) > count
        case "no-writes-at-one":
            return is_broken and node == "n2" and bool(written)
        case "hot-key":
            return any(time.monotonic() < updated_s.get(key, -1) + 1 for key in written)
        case "witness":
            return node == "n3"
        case "late" | "very-late":
            return node == "n2" and time.monotonic() - state["began_s"] < {"late": 4, "very-late": 12}[rule]
    return False


def find_delay_s(rule, node):
    phase_s = None if state["restart_s"] is None else (time.monotonic() - state["restart_s"]) % 4
    match rule:
        case "slow":
            return 1.2
        case "hanging-witness" if node == "n3":
            return 1000
        case "hanging-start":
            return max(0, state["began_s"] + 5 - time.monotonic())
        case "mostly-hanging" if phase_s is not None and phase_s > 1:
            return 4 - phase_s
        case "lossy" if state["count"] % 12 == 0:
            return 10
    return 0


def execute(rules, f, key=None, first=None, second=None):
    match f:
        case "transact":
            return [[action, own, execute(rules, action, own, value)] for action, own, value in key]
        case "read" | "r":
            return data.get(key)
        case "write" | "w":
            if not ("first-wins" in rules and key in data):
                data[key] = first
            return first
        case "erase":
            return data.pop(key, None)
        case "cas":
            matches = data.get(key) == first
            if matches:
                data[key] = second
            return matches
        case "add" | "append":
            data.setdefault(key, []).append(first)
            return len(data[key]) - 1
        case "members":
            return data.get(key, [])
        case "poll":
            return list(enumerate(data.get(key, [])))[first:]
        case "balances":
            return data
        case "transfer":
            data[key] = data.get(key, 0) - second
            data[first] = data.get(first, 0) + second
            return True
    raise ValueError(f)


def answer(rules, node, f, args):
    with lock:
        if f == "restart":
            state.update(restart_s=time.monotonic(), old=set(data))
            return {"ok": None}
        if any(is_refused(rule, node, f, args) for rule in rules):
            return {"refused": "unavailable"}
        updated_s.update(dict.fromkeys(list_keys(f, args, is_written=True), time.monotonic()))
        return json.loads(json.dumps({"ok": execute(rules, f, *args)}))


def main(me, primary, port, rules):
    def serve(node, f, args):
        if me == "n1":
            if f != "restart":
                state["count"] += 1
                time.sleep(max(find_delay_s(rule, node) for rule in rules.split("+")))
            return answer(rules.split("+"), node, f, args)
        with socket.create_connection((primary, int(port)), 2) as link:
            link.sendall(json.dumps([node, f, args]).encode() + b"\n")
            return json.loads(link.makefile().readline())

    class Handler(socketserver.StreamRequestHandler):
        def handle(self):
            if line := self.rfile.readline():
                self.wfile.write(json.dumps(serve(*json.loads(line))).encode() + b"\n")

    class Server(socketserver.ThreadingTCPServer):
        allow_reuse_address = daemon_threads = True
        request_queue_size = 64

    if os.path.exists("started"):
        serve(me, "restart", [])
    open("started", "w").close()
    Server(("", int(port)), Handler).serve_forever()


if __name__ == "__main__":
    main(*sys.argv[1:])
