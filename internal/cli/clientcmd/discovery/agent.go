package discovery

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/clientcmd/child"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/cli/rights"
	"github.com/kvorum/kvorum/internal/feature/services"
	"github.com/kvorum/kvorum/internal/feature/services/registrar"
	"github.com/kvorum/kvorum/internal/system/textfile"
)

// agent is the registrar of one run of register.
type agent struct {
	*registrar.Agent
	cmd     *cobra.Command
	session *cli.Session
	flags   *registerFlags
}

func startAgent(cmd *cobra.Command, s *cli.Session, f *registerFlags) *agent {
	started := registrar.Start(s.Conn, registrar.Options{
		Registration: f.registration, MonitorOf: f.monitorOf, Note: f.readNote,
		Logf: func(format string, args ...any) { cli.Logf(cmd, format, args...) },
	})
	return &agent{Agent: started, cmd: cmd, session: s, flags: f}
}

func (f *registerFlags) monitorOf(addr string) registrar.Monitor {
	monitor := f.monitor
	if len(monitor.Checks) == 0 && addr != "" && !f.noCheck {
		monitor.Checks = []Check{TCPCheck(addr)}
	}
	if len(monitor.Checks) == 0 {
		return nil
	}
	return monitor.Run
}

// readNote returns the last line of --note-file. A file that cannot be read has none: the job may create it later.
func (f *registerFlags) readNote() string {
	if info, err := os.Stat(f.noteFile); err != nil || !info.Mode().IsRegular() {
		return ""
	}
	file, err := os.Open(f.noteFile)
	if err != nil {
		return ""
	}
	defer file.Close()
	const tailBytes = 4 * services.TextBytesMax
	_, _ = file.Seek(-tailBytes, io.SeekEnd) // fails for a shorter file, which is then read whole
	tail, _ := io.ReadAll(io.LimitReader(file, tailBytes))
	text := strings.TrimSpace(string(textfile.Decode(tail)))
	return services.Line(text[strings.LastIndexAny(text, "\r\n")+1:])
}

// needs returns the permissions for the heartbeats of a registration whose address is complete.
func needs(r services.Registration) []rights.Need {
	all := []rights.Need{rights.Write(rights.Service(r.Service))}
	for _, key := range slices.Sorted(maps.Keys(r.Also)) {
		all = append(all, rights.Write(rights.Key(key)))
	}
	return all
}

// rejection returns the error of the first registration, and declares the permissions that would remedy it.
func (a *agent) rejection(err error) error {
	if r, ok := a.Registration(); ok {
		a.session.Need(needs(r)...)
	}
	return err
}

// finish records the end of the command, and returns the result of register. An instance that has failed stays
// listed with the reason until its record expires.
func (a *agent) finish(result error, requested bool) error {
	var exited *child.ExitError
	errors.As(result, &exited)
	if exited != nil && exited.Signal != nil && child.Terminates(exited.Signal) {
		result, exited = nil, nil // it was asked to stop, by this process or from the terminal
	}
	if result == nil && !requested { // a short command can exit before a rejection arrives
		a.Withdraw(0)
		if err := a.AwaitFirstAttempt(context.Background()); err != nil {
			return a.rejection(err)
		}
	}
	var failure string
	if result != nil && !requested {
		failure = fmt.Sprintf("%s: %v", services.Exited, result)
	}
	err := a.Finish(failure)
	if err != nil {
		a.Logf("cannot record that the instance has stopped: %s", status.Convert(err).Message())
	}
	if cli.IsDenial(err) { // the command may have ended before the first registration was rejected
		ctx, cancel := context.WithTimeout(context.Background(), a.session.Timeout)
		defer cancel()
		r, _ := a.Registration()
		fmt.Fprintln(cli.Diagnostics(a.cmd), strings.Join(a.session.Grants(ctx, needs(r)...), "\n"))
	}
	if exited != nil {
		return &exit.Failure{Code: exit.Code(exited.Code), Err: fmt.Errorf("%s: %w", a.flags.command[0], exited)}
	}
	return result
}
