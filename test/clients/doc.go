// Package clients is the conformance test of the clients for Python, Node and Java. It builds their packages, installs them
// outside the checkout, and runs two programs in each language: the example greeter, and a probe from testdata.
package clients
