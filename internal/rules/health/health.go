// Package health knows how a cluster is: what its members say of themselves (Facts), what follows
// for the cluster (Cluster, with a Verdict in words), and what an operator should do (Todo). The
// members, the HTTP API with its console, and the command line client share its types and its
// judgement. It asks no member by itself.
//
//	facts.go   what a member says of itself
//	cluster.go the cluster as one member sees it
//	progress.go how a member measures its own progress
//	working.go which members work, and how many may fail
//	lost.go    what to do about a member that does not respond
//	certificates.go what to do about certificates that expire
//	verdict.go its state in a sentence, and what to do
//	alarms.go  the same for each alarm
//	advice.go  what to do about machines and settings
//	format.go  what to do about members that keep the data in an old format
//	datadir.go what to do about the data directory of a member that does not run
//	links.go   what to do about members that cannot connect to each other
//	split.go   what to do about two clusters out of one
package health
