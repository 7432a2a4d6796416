//go:build process

package promises

import (
	"io"
	"regexp"
	"slices"
	"strings"
)

// surroundings are the circumstances in which the command of a scenario runs. The value ends the scenario's description.
type surroundings string

const (
	ordinary      surroundings = ""
	onTerminal    surroundings = ", on a terminal"               // in a script; every question is declined
	underSudo     surroundings = ", under sudo"                  // likewise, and each kvorum command runs with sudo
	replacedStore surroundings = ", again with a replaced store" // after an ordinary run
	duringOutage  surroundings = ", again during an outage"      // after an ordinary run
)

// terminalScript runs $COMMAND on a terminal. The final exit prevents the shell from replacing itself with the command.
const terminalScript = `script -qec "$COMMAND; exit" /dev/null`

// script returns a shell script that runs $COMMAND in the surroundings.
func (s surroundings) script() string {
	switch s {
	case onTerminal:
		return terminalScript
	case underSudo:
		return `COMMAND="kvorum() { sudo -nE '$(command -v kvorum)' \"\$@\"; }; $COMMAND"; ` + terminalScript
	case duringOutage:
		// The exit code depends on which timeout expires first, so all failures count as the same.
		return `ETCDCTL_ENDPOINTS=$DOWN ETCDCTL_COMMAND_TIMEOUT=50ms ETCDCTL_DIAL_TIMEOUT=50ms sh -c "$COMMAND" || exit 1`
	}
	return `eval "$COMMAND"`
}

// A screen collects the output of a command. With a keyboard, it declines each question. It never types ahead, because
// sudo may hang if input is pending when its command exits.
type screen struct {
	keyboard io.Writer
	text     string
	answered int
}

func (s *screen) Write(p []byte) (n int, err error) {
	s.text += string(p)
	if s.keyboard != nil && strings.Count(s.text, "[y/N]") > s.answered {
		s.answered++
		_, err = io.WriteString(s.keyboard, "n\n")
	}
	return len(p), err
}

var (
	commandName    = regexp.MustCompile(`kvorum [a-z-]+`)
	flagOrFunction = regexp.MustCompile(`--[a-z-]+|\{\{\w+`)
)

// inOtherSurroundings returns some scenarios once for each kind of surroundings. To bound the time, it selects only the
// first simple scenario with each command, and with each flag or template function of a command.
func inOtherSurroundings(seed uint64) (copies []scenario) {
	const candidates = 10_000 // enough to contain every flag that the generator knows
	covered := map[string]bool{}
	for n := range candidates {
		s := generate(seed, n)
		hasSpecialKeys := slices.ContainsFunc(s.store, func(k storedKey) bool { return k.kind != plainKey })
		if hasSpecialKeys || strings.Count(s.command, "kvorum ") != 1 {
			continue
		}
		command := commandName.FindString(s.command)
		before := len(covered)
		covered[command] = true
		for _, word := range flagOrFunction.FindAllString(s.String(), -1) {
			covered[command+word] = true
		}
		if len(covered) == before {
			continue
		}
		for _, s.surroundings = range []surroundings{onTerminal, underSudo, replacedStore, duringOutage} {
			copies = append(copies, s)
		}
	}
	return copies
}
