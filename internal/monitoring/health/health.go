// Package health determines the condition of a cluster: what its members report (Facts), what follows for the cluster
// (Cluster, with a Verdict) and its applications (Workload), and what an operator should do (Todo). Members, the HTTP
// API, the console and the command-line client share its types and rules. It does no I/O.
package health
