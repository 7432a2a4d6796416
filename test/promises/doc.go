// Package promises tests the two promises of compatibility: stored data opens whole in every later version, and a program that
// follows the manual of the last release keeps working. Most of its tests belong to the full tier (KVORUM_TIER=full).
//
// # Stored data
//
// Checked-in samples protect stored data, so these tests need no earlier program. Each sample comes with what its version
// returned for it. Never change or delete one.
//
//   - TestData opens the data directories, snapshots, backups and join tokens of each format through etcd's API.
//   - TestSamples runs scripts that open everything else: killed servers, witnesses, encrypted and incremental backups, exports,
//     tokens, quotas, locks, jobs, releases, the files of sync, and the caches of the clients for Go, Python, Node and Java.
//
// After a release, or after a commit that introduces a format, let that version record its samples. This needs strace, and
// the runtimes of the libraries. A version means program.Last, and anything else is a commit:
//
//	go test -tags process ./test/promises -run TestRecord -record 0.11.0
//
// To store something new, add the scripts make-KIND.sh and read-KIND.sh to testdata/samples. Only missing samples are recorded.
//
// # The last release
//
// These tests build the last release, and no other earlier version. Package crash upgrades clusters from it.
//
//   - TestLastRelease compares it with this source: commands, flags, settings, variables, routes, RPCs, metrics, the names
//     in the supported Go packages and in the libraries, and what the scripts in testdata/scripts observe. They observe exit
//     codes, HTTP statuses, fields of JSON and stored values, but not the wording of messages. Only the campaign runs all scripts.
//   - TestMessages sends the messages that its clients and members add to etcd's API.
//   - TestClient runs a Go program that it has built against this source's server.
//
// This source may add anything. If it deliberately changes or removes something, put the upgrade step into the changelog, and
// add the probe and a regular expression for the lost lines to testdata/differences.txt:
//
//	commands: ^kvorum sync --example-flag
//
// A script may use only what the last release has. To run one probe:
//
//	KVORUM_TIER=campaign go test -tags process ./test/promises -run TestLastRelease/script-backups
//
// TestSafeguards uses the same functions for scripts, and checks this source alone for wrong results.
package promises
