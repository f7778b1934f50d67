"""Operations and histories: the data that a run records and that checkers read."""
