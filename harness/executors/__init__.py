"""Execute many runs: those of one test (`series`), and others in process pools or with Dask."""
