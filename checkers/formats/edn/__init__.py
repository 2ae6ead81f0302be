"""EDN, the notation of Jepsen's histories: a parser, and a fast path for regular lines."""
