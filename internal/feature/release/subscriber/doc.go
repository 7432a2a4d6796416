// Package subscriber delivers a folder and its candidates to a machine that keeps a connection, and reports the results. Package
// release describes the protocol, and states its rules.
package subscriber
