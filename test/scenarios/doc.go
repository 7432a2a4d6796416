// Package scenarios tests whole servers in fixed scenarios that mostly wait for timeouts and TTLs.
//
// The servers run as in package world: on the virtual time of testing/synctest, and connected by package memnet. A wait
// therefore costs almost nothing, and a busy machine cannot make a test miss a deadline. The comment of package world lists
// what virtual time cannot show.
package scenarios
