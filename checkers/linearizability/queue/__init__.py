"""Check queues and stacks of unique values without a search. Start reading at `engine`."""
