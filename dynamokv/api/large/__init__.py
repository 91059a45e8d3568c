"""Large entries: values over the limit of the store, for caches and for results of tasks."""
