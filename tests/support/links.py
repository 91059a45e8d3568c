"""Faults of the simulated network that only tests cause."""


def break_links(network, one, other):
    """Break the connections between two addresses. They reconnect."""
    for owner, address in ((one, other), (other, one)):
        endpoint = network._at.get(owner)
        for link in list(endpoint.links.values()) if endpoint is not None else ():
            if link.address == address and link.to is not None:
                network.unmake(link)
                network.update_link(link)


def cut_one_way(network, source, target):
    """Cut the network from the first address to the second."""
    network.cuts[source, target] = None
    network.review()
