// Package members tests how members join, leave and are replaced, and what clients see of members that fail: lost quorums, leases,
// calls that a member hands back, learners, replicas, spares, standbys, certificates, tokens and the verdict on the cluster.
package members
