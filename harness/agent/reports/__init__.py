"""Read the reports in a program's output, such as panics and stack traces, and give each a title.

A title has up to three parts: the kind of report, the innermost function of the program itself, and the message without
its values. It has no line numbers, callers or thread names, since those change while the bug stays:

    panic in lease.Table.renew: invalid memory address or nil pointer dereference

syzkaller names the crashes of a kernel in the same way.

    report      a report, and how much it proves
    title       the title of a report
    frames      the choice of the function to blame
    go, rust, jvm, python, native, erlang, lines
                the formats of each runtime, and of single log lines
    formats     the search of a text for all formats
    exits       the choice of the report that explains an exit
"""
