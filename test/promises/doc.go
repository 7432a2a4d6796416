// Package promises tests that what worked with a release keeps working: Go programs, commands, scripts, requests and
// stored data. Most of its tests belong to the full tier (KVORUM_TIER=full).
//
// A probe describes a version as a set of lines: its flags and defaults, for example, or what the commands of a
// script print, how they exit and which files they create. The probe "generated" runs seeded
// combinations of stores, documents and command lines, and repeats some on a terminal, under sudo, with a replaced store
// and during an outage. Each of its lines names the whole input. testdata/reference holds the lines of each release.
//
//   - TestReference runs the probes on this source. It fails if a line of a reference is missing. New lines are free.
//   - TestReleases builds the releases from their commits and runs the same probes on them. It fails unless each
//     reference is exactly what its release produces, so editing a reference never hides a break. The full tier skips
//     each probe whose code, scripts and reference are unchanged since it was recorded.
//
// Five more tests need the source of releases:
//
//   - TestFunctions compares the decoder of Follow, the plan of apply, the readers of files and the resolution of settings with
//     the last release, on generated input. A rejection counts as a result. testdata/differences.txt lists each difference.
//   - TestClients runs the program in testdata/programs of each release on two machines, one of which has rebuilt it.
//   - TestLibraries requires the public names and parameters of the libraries for Python, Node and Java in each release.
//   - TestMessages sends the messages that kvorum adds to etcd's, as bytes, to their release and to this source.
//   - TestChangelog_ExcusesNoBreak rejects a new line under "From VERSION" in the changelog, unless it has an exception, or
//     testdata/decided.txt gives the reason for which the maintainers have decided the change. Such an entry needs a wrong
//     result that the change corrects, or a decision in an issue.
//
// To check only some scripts, name them:
//
//	KVORUM_TIER=full go test -tags process ./test/promises -run TestReference/scripts -scripts 'queues|locks'
//
// # When a line is missing
//
// Restore it, unless one of these two cases applies. Neither requires a new recording.
//
// Releases disagree, and this source behaves like one of them. If one rejects, skips, delays or loops where an earlier
// one did what was asked, the earlier one prevails; if both succeed, the later one. A release that destroys data
// never prevails. Add an entry to testdata/contradictions.txt, with a regular expression for the missing lines:
//
//	copy-over-lease: 0.2.0 overrides 0.4.0: an equal value is not a conflict
//	  : kvorum cp /a /leased => exit code 1$
//
// This works for a default, and for the result of a command that the prevailing release has run too. The pattern may
// be broad: a line is excused only if this source has the prevailing release's result instead.
//
// The release was wrong: it destroyed data or gave a wrong result. Add a script to testdata/exceptions that shows the
// harm. It must call "wrong" with that release, and succeed with this source:
//
//	# What goes wrong.
//	# wrong in: 0.4.0
//	# excuses: REGULAR EXPRESSION
//	# if you: THE FIRST CELL OF A ROW IN THE CHANGELOG
//
// The last two lines are optional. A script that names a row must show the wrong result in the situation of that row.
//
// # Recording
//
// After adding a probe, a script or a release (program.Releases), or changing the generator, let the releases write
// their references. Only the probes whose inputs differ from testdata/recorded.sha256 run. With -scripts, the lines of
// other scripts stay, and that file is not updated, so the full tier still runs those probes.
//
//	KVORUM_TIER=full go test -tags process ./test/promises -run TestReleases -record
package promises
