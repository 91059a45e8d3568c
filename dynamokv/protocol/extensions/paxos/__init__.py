"""Atomic keys: each is a linearizable register, replicated by CASPaxos (Rystsov, 2018).

The *owners* of a key (its replicas) are the acceptors. The first owner that is up is the
*coordinator*, and acts as the proposer. Fallback replicas and hints take no part::

    proposer                  acceptors
    Prepare, ballot B   ->    refuse lower ballots from now on
                        <-    Promise, with the stored value; or Nack
    Accept, ballot B    ->    store change(the value with the highest ballot)
                        <-    Replicated; or Nack

Each phase needs a majority, and two majorities share an owner. So a proposer finds every value that
was chosen, and no value of a lower ballot is chosen afterwards.

Three things differ from the paper:
    - A ballot covers a whole partition, and lasts for many writes, as in Multi-Paxos. A proposer
      skips the Prepare if it knows that it has the latest value, so a write takes one round trip.
    - A ballot begins with the version of its partition, which rises when the owners change. So a
      value that the new owners choose outranks any unchosen value that they have inherited.
    - Anti-entropy and moves copy records as for other keys, whatever is promised. That restores an
      owner that missed a value. A copy is no vote: only the answers to an Accept count.

The files, in the order in which to read them::

    acceptor, proposer        keep the ballots that this member has promised, and those it uses
    acceptor_requests         how an owner answers Prepare and Accept
    round                     the two phases at the proposer
    operation, batch, reads   the round of one request, of several, and of reads at any owner
    decision, updater         the change function, and the record that is proposed for its result
    dispatch                  which member and which operation serve a request
    partition_prepare         one Prepare for all keys of a partition; lookahead runs it early
    late_attempts             requests that arrive after their own retry
    lock_timers               when a lock expires
    holding                   the steps of transactions; transaction_counts has their metrics
"""
