// Package reference tests that the features work together in a secured, shared cluster.
//
// The reference deployment is built with the commands of the manual: three members with TLS and continuous backups, a
// proxy with DNS, and two teams with passwords and quotas. One team connects to the members, and the other through the
// proxy. Each uses every feature, with clients that live longer than every TTL, while an operator upgrades, restarts,
// freezes and partitions the servers, compacts the history and rotates the keys. Hosts have a wrong clock, a blocked log, a
// silent name server or a full disk, and clients an outdated password or a frozen download.
//
// No healthy instance may stop passing, no lock or job may be lost, and no file or watch may go stale. At the end,
// doctor must find nothing, and the backups must restore the last write.
//
// A new feature joins with a type and a row in the table features, and a new operation with a method and a row in the
// table routine. Both tables are in reference_test.go.
//
// TestYears has the same cluster, and applies the procedures that are needed only rarely: it replaces certificates, the CA
// and all members, and restores the cluster to empty disks.
//
// These tests fail if one request takes too long, so they run only in the campaign tier. TestReference shortens the TTLs and
// runs each operation once. With the test flag -exhaustive, it keeps the default TTLs, and repeats the routine for an hour,
// or as long as -duration says.
package reference
