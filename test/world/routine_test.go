//go:build process

package world

import (
	"context"
	_ "embed"
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/kvorum/kvorum/internal/connect/apiclient"
)

//go:embed testdata/routines.txt
var routinesText string

// routines has the lines of each routine, by its name. The file explains their syntax.
var routines = func() map[string][]string {
	all, name := map[string][]string{}, ""
	for line := range strings.Lines(routinesText) {
		line = strings.TrimSpace(line)
		if title, ok := strings.CutPrefix(line, "== "); ok {
			name = title
		} else if line != "" && !strings.HasPrefix(line, "#") {
			all[name] = append(all[name], line)
		}
	}
	return all
}()

var routineNames = slices.Sorted(maps.Keys(routines))

// runRoutine executes a routine as root. If no fault strikes shortly before or during it, each line must have its result.
// After a fault, it stops at the first line that has not, and is postponed to the end of the run.
func runRoutine(w *world, name string, _ time.Duration) {
	began, compactions := w.now(), w.compactions.Load()
	dir, err := os.MkdirTemp(w.machines[operatorName].dir, "")
	must(err)
	defer os.RemoveAll(dir)
	id := w.newName("r")
	r := routine{w: w, variables: map[string]string{"id": id, "p": "/ops/" + id + "/", "dir": dir}}
	for _, line := range routines[name] {
		err := r.execute(line)
		if err == nil {
			continue
		}
		w.logf("routine %s: %v", name, err)
		isUndisturbed := w.isCalmSince(began-recoveryTime) && w.compactions.Load() == compactions && compactions%2 == 0
		if !w.exempts("a routine beside a fault, until the end of the run", !isUndisturbed) {
			w.broken(progress, fmt.Errorf("the routine %s fails without a fault: %w", name, err))
		}
		w.postponed.Store(name, true)
		return
	}
	w.tally.add(succeeded+"routine", 1)
}

// A routine is one execution of the lines.
type routine struct {
	w         *world
	variables map[string]string
	requests  int
}

var (
	variableReference = regexp.MustCompile(`\$\{(\w+)\}`)
	base64Call        = regexp.MustCompile(`base64\([^)]*\)`)
	httpLine          = regexp.MustCompile(`^(?:GET|PUT|POST|DELETE) /`)
)

func (r *routine) execute(line string) error {
	line = variableReference.ReplaceAllStringFunc(line, func(reference string) string { return r.variables[reference[2:len(reference)-1]] })
	line = base64Call.ReplaceAllStringFunc(line, func(call string) string { return encode(call[len("base64(") : len(call)-1]) })
	line, mayFail := strings.CutPrefix(line, "?")
	line, mustFail := strings.CutPrefix(line, "!")
	line, expected, _ := strings.Cut(line, " => ")
	line, input, _ := strings.Cut(line, " <<< ")
	output, err := r.send(line, strings.ReplaceAll(input, `\n`, "\n"))
	switch {
	case mayFail:
		return nil
	case mustFail && err == nil:
		return fmt.Errorf("%s succeeds: %s", line, output)
	case mustFail:
		output = err.Error()
	case err != nil:
		return fmt.Errorf("%s: %w", line, err)
	}
	pattern := regexp.MustCompile("(?s)" + expected)
	match := pattern.FindStringSubmatch(output)
	if match == nil {
		return fmt.Errorf("%s: the output lacks %s: %.1000s", line, expected, output)
	}
	for i, name := range pattern.SubexpNames() {
		r.variables[name] = match[i]
	}
	return nil
}

// send executes a command, an HTTP request, or a pause.
func (r *routine) send(line, input string) (output string, err error) {
	w := r.w
	if text, ok := strings.CutPrefix(line, "sleep "); ok {
		length, err := time.ParseDuration(text)
		must(err)
		time.Sleep(length)
		return "", nil
	}
	err = w.machines[operatorName].start().run(func(p *process) error {
		ctx, cancel := context.WithTimeout(p.ctx, 2*recoveryTime)
		defer cancel()
		if !httpLine.MatchString(line) {
			output, err = p.command(ctx, rootUser, input, strings.Fields(line)...)
			return err
		}
		// Without the header, a local route may respond before the server has applied the write of the previous line.
		c := p.newHTTPClient(r.nextServer(), rootUser)
		response, err := c.call(ctx, line, input, apiclient.CurrentHeader, "true")
		if err == nil && strings.HasPrefix(line, "GET ") && c.server.isMember() { // its local state is now current
			response, err = c.call(ctx, line, input)
		}
		output = response.body
		return err
	})
	return output, err
}

// nextServer returns the members that are not broken for good, and the proxy, in turn.
func (r *routine) nextServer() *machine {
	servers := append(slices.Clone(memberNames), proxyName)
	for {
		r.requests++
		if m := r.w.machines[servers[(r.w.Seed+uint64(r.requests))%uint64(len(servers))]]; !m.lost.Load() {
			return m
		}
	}
}
