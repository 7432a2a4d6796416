// Package mutants tests the tests: it makes a deliberate mistake in the
// program and expects the simulation or the tests of a package to fail. Many
// of the mistakes are modeled on bugs that etcd has fixed.
//
// A mutant is a small replacement of code. It exists only in the copy of a file
// that is compiled instead of the original (go build -overlay). The
// libraries for Python, Node and Java are packaged from a copy of their folder.
//
// Two of etcd's bugs would have no effect here: to take the revision from the newest row (etcd 17780),
// because compaction never deletes that row, and not to load a deletion that is the only version of its key
// (etcd 19179), because history is read from the table.
//
// The full tier checks that every mutant still applies and compiles. "make mutants" runs the tests that have to find
// them, at the size of the full tier.
package mutants
