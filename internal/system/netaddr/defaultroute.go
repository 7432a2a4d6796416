package netaddr

import (
	"math"
	"os"
	"strconv"
	"strings"
)

// DefaultInterface returns the name of the interface with the preferred default route for IPv4, or "" if that is unknown.
func DefaultInterface() string {
	table, _ := os.ReadFile("/proc/net/route") // only Linux has it
	return defaultInterface(string(table))
}

func defaultInterface(table string) (name string) {
	const interfaceField, metricField, maskField = 0, 6, 7
	lowest := uint64(math.MaxUint64)
	for line := range strings.Lines(table) {
		fields := strings.Fields(line)
		if len(fields) <= maskField || fields[maskField] != "00000000" {
			continue
		}
		if metric, err := strconv.ParseUint(fields[metricField], 10, 32); err == nil && metric < lowest {
			name, lowest = fields[interfaceField], metric
		}
	}
	return name
}
