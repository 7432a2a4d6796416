// Package poll lets machines take part in releases with long polls over HTTP. The server decides and reports on their behalf.
// Package release describes the protocol, and states its rules.
package poll
