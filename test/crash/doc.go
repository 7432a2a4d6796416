// Package crash runs the real binary and subjects it to the failures of
// processes and machines: it is killed, paused and stopped at random moments
// while clients write, and started with faulty directories, ports and disks.
// The network between members is interrupted in one or both directions, or
// slow. No acknowledged write may be lost, every fault must be reported in one
// clear line, and a refused start must change nothing.
//
// A test belongs here only if it needs signals, the kernel, a real disk or another program, or a command that opens a
// server's files. The others run on virtual time, mostly in package members.
//
// The full tier has one case for each kind of fault. The campaign adds the matrices, the long variants, and the tests that
// check times, which do not run beside others.
//
// The test flag -duration sets how long the random failures last, and -seed repeats
// the random choices of a run, as far as processes allow.
//
// An impossible history is written to a file, which package linear can check
// again.
package crash
