package cluster

import "os"

// environments are the prefixes of the environment variables, in order of precedence.
var environments = []string{"KVORUM_", "ETCDCTL_"}

// Variable returns the value of an environment variable, whose name is given
// without prefix, and its full name.
func Variable(name string) (value, full string) {
	for _, prefix := range environments {
		full = prefix + name
		if value = os.Getenv(full); value != "" {
			break
		}
	}
	return value, full
}
