// Package members tests what clients see of members that fail, join or are replaced: calls that a member hands back, learners,
// spares, standbys, certificates, tokens and the verdict on the cluster.
package members
