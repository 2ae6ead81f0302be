"""The checks of a finished run. `judge` combines them into its verdict."""
