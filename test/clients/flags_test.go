//go:build process && linux

package clients

import (
	"slices"
	"testing"

	"github.com/spf13/pflag"

	"github.com/kvorum/kvorum/internal/cli/clientcmd"
)

// A counterpart says what the libraries have for a flag of a command. Exactly one field is set.
type counterpart struct {
	rule   string // the name of the rule or script that checks the same behavior
	reason string // why the libraries lack it
}

var lockFlags = map[string]counterpart{
	"ttl":          {rule: "idle and cut off"},
	"wait":         {rule: "the wait for a lock"},
	"min-hold":     {rule: "a minimum hold"},
	"limit":        {reason: "the Go client has no semaphores either; the route takes the parameter limit"},
	"owner":        {reason: "a library describes its holder by program, host and PID"},
	"keep-running": {reason: "a library cannot stop a block, which continues unless it calls its check"},
	"finish-wait":  {reason: "the program handles its own signals, and closes the client after its block"},
}

var electFlags = map[string]counterpart{
	"ttl":          {rule: "an election"},
	"wait":         {rule: "an election"},
	"listen":       {reason: "the Go client lacks it too; a program calls leader when it needs the value"},
	"owner":        lockFlags["owner"],
	"keep-running": lockFlags["keep-running"],
	"finish-wait":  lockFlags["finish-wait"],
}

var registerFlags = map[string]counterpart{
	"id":              {rule: "one instance with two addresses"},
	"tag":             {rule: "tags"},
	"weight":          {rule: "weight and metadata"},
	"meta":            {rule: "weight and metadata"},
	"ttl":             {reason: "the processes that share an instance must agree on its TTL, so it is fixed"},
	"note":            {reason: "the Go client lacks it too; a program can write its progress to a key"},
	"note-file":       {reason: "it reports the progress of a command that cannot call the API"},
	"leader":          {reason: "the Go client lacks it too; a program can register while it leads, and close the registration afterwards"},
	"also":            {reason: "it writes the keys of other programs' formats, which is the job of an agent"},
	"check":           {rule: "the health of an instance"},
	"check-command":   {rule: "the health of an instance"},
	"no-check":        {reason: "a library runs within the service, so it never probes the address"},
	"check-insecure":  {reason: "a health check makes its own requests"},
	"check-header":    {reason: "a health check makes its own requests"},
	"check-redirects": {reason: "a health check makes its own requests"},
	"check-interval":  {reason: "the default applies, as in Go; an expensive check can return its last result"},
	"check-timeout":   {reason: "the default applies, as in Go; a slow check can run in the background"},
	"fail-after":      {reason: "the default applies, as in Go; a check can count its own failures"},
	"pass-after":      {reason: "the default applies, as in Go; a check can count its own successes"},
	"drain-wait":      {rule: "withdrawing one instance"},
	"stop-timeout":    {reason: "a library has no child process to kill"},
}

var workFlags = map[string]counterpart{
	"ttl":         {rule: "idle and cut off"},
	"timeout":     {rule: "the time limit of a job"},
	"finish-wait": {rule: "time to finish at a stop"},
	"concurrency": {reason: "each call of work adds a worker"},
	"drain":       {reason: "it ends a process for scripts; a program can read the length of the queue, and close its client"},
}

var enqueueFlags = map[string]counterpart{
	"delay":      {rule: "the options of a job"},
	"attempts":   {rule: "the options of a job"},
	"id":         {rule: "the options of a job"},
	"lines":      {rule: "many jobs"},
	"max-length": {reason: "the Go client lacks it too; call can send the parameter max_length"},
}

// TestFlags_HaveARuleOrAReason keeps the libraries from falling behind the commands, which are their specification.
func TestFlags_HaveARuleOrAReason(t *testing.T) {
	root := clientcmd.New("kvorum")
	for name, table := range map[string]map[string]counterpart{
		"lock": lockFlags, "elect": electFlags, "register": registerFlags, "work": workFlags, "enqueue": enqueueFlags,
	} {
		command, _, err := root.Find([]string{name})
		if err != nil {
			t.Fatal(err)
		}
		var flags []string
		command.LocalFlags().VisitAll(func(f *pflag.Flag) { flags = append(flags, f.Name) })
		checkCounterparts(t, name+" --", flags, table)
	}
}

// checkCounterparts requires that a table has exactly these names. In messages, each name follows the prefix.
func checkCounterparts(t *testing.T, prefix string, names []string, table map[string]counterpart) {
	isRule := func(name string) bool {
		return slices.ContainsFunc(rules, func(r rule) bool { return r.name == name }) ||
			slices.ContainsFunc(scripts, func(s script) bool { return s.name == name })
	}
	for _, name := range names {
		switch c := table[name]; {
		case (c.rule == "") == (c.reason == ""):
			t.Errorf("%s%s needs either a rule, or a reason why the libraries lack it", prefix, name)
		case c.rule != "" && !isRule(c.rule):
			t.Errorf("%s%s names the rule %q, which does not exist", prefix, name, c.rule)
		}
	}
	for name := range table {
		if !slices.Contains(names, name) {
			t.Errorf("%s%s does not exist", prefix, name)
		}
	}
}
