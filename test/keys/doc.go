// Package keys tests keys by HTTP and commands: conditions, TTLs, watches and mirrors, and the quotas and usage of teams.
package keys
