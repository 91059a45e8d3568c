"""A year of kills, restarts and replaced hosts, after which nothing may have grown."""
