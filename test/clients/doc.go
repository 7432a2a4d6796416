// Package clients is the conformance test of the clients for Python, Node, Java and Go. It builds the packages of the first three,
// and installs them outside the checkout. In each of those languages, the example greeter goes through faults and planned work, and a
// probe from testdata checks the client's own methods and threads. In all four, a driver makes the calls of a table of rules and of
// natural mistakes. The drivers of the first three also meet a scripted server, whose responses are late or fail at a chosen request.
//
// TestUpgrade runs the libraries, examples and commands of the last release while their cluster is upgraded and rolled back.
package clients
