"""Write small histories as CSV."""


def table(header, *rows):
    """Return a CSV file whose rows happen one after the other. The columns for processes and times are added."""
    lines = (f"{number % 2},{10 * number},{10 * number + 5},{row}\n" for number, row in enumerate(rows))
    return f"process,start,end,{header}\n{''.join(lines)}"
