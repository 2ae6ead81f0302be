"""The operations of the clients: which keys and data they use, how they are executed, and an early check of them."""
