"""The rules of Raft, checked at each step of a simulated run.

"The paper" is Ongaro and Ousterhout, "In Search of an Understandable Consensus Algorithm (Extended
Version)" (2014), and "the dissertation" is Ongaro, "Consensus: Bridging Theory and Practice".

Each incarnation of a node has a monitor, which keeps its own record of what the node has received,
sent and synced. A vote, an acknowledgment, a commit or a read is legal only if that record
justifies it. A wrong step is therefore reported even if it does no damage in this run.

    monitor      passes each message and effect to the rules, and checks commits
    disk         what the node has synced, and which writes are legal
    election     terms and votes
    leader       what a leader sends, and what its followers have acknowledged
    follower     acknowledgments and rejections
    enrollment   disk identities
    reads        read indexes and leases
    cluster      the safety properties that concern several nodes
    kv_store     the replies of the key-value store
    cite         the earlier steps that a violation shows in its picture
    meanings     what each code means

These modules use none of the protocol's logic, so that a bug in it cannot hide itself.
"""
