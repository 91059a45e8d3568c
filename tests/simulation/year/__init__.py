"""A thousand kills, restarts and replaced hosts under steady traffic: ``make sim KIND=year``.

It fails if any kind of row, message or table in memory ends above 256 bytes and above twice its
peak in the first hundred, or if a busy key's context reaches 200 bytes.
"""
