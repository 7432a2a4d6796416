//go:build process

package world

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/kvorum/kvorum/internal/cli/clientcmd"
)

// The users, and what the team "shop" owns.
const (
	rootUser = "root"
	shopUser = "shop"

	keysPrefix      = "/shop/keys/"
	outerPrefix     = "/shop/eu/" // see withOuterFolder
	folderPrefix    = outerPrefix + "config/"
	subfolderPrefix = folderPrefix + "team/" // it has releases of its own
	queueName       = "shop-jobs"
	lockName        = "shop-lock"
	serviceName     = "shop-web"
)

func (w *world) passwordOf(user string) string {
	if user == shopUser {
		return fmt.Sprint("secret", w.password.Load())
	}
	return "secret"
}

// command runs the command-line client in a process, and returns its standard output.
func (p *process) command(ctx context.Context, user, input string, args ...string) (string, error) {
	args = append(args, "--endpoints="+strings.Join(p.endpoints(), ","))
	if p.w.has(withPasswords) {
		args = append(args, "--user="+user+":"+p.w.passwordOf(user))
	}
	if p.usesTLS() {
		files := p.w.tlsFiles()
		args = append(args, "--cacert="+files.CA, "--cert="+files.Cert, "--key="+files.Key)
	}
	var stdout, stderr bytes.Buffer
	root := clientcmd.New("kvorum")
	root.SetArgs(args)
	root.SetIn(strings.NewReader(input))
	root.SetOut(&stdout)
	root.SetErr(io.MultiWriter(&stderr, p.w.output(p.name)))
	if code := clientcmd.Run(ctx, root); code != 0 {
		lines := strings.Split(strings.TrimSpace(stderr.String()), "\n")
		return stdout.String(), fmt.Errorf("%s: exit code %d: %s", args[0], code, strings.Join(lines[max(0, len(lines)-3):], " "))
	}
	return stdout.String(), nil
}

// operate runs a command on the operator's machine. Faults may make it fail, so most callers ignore the error.
func (w *world) operate(user, input, format string, args ...any) (output string, err error) {
	line := fmt.Sprintf(format, args...)
	err = w.machines[operatorName].start().run(func(p *process) error {
		output, err = p.command(p.ctx, user, input, strings.Fields(line)...)
		return err
	})
	w.checkCommand(line, err)
	if err != nil {
		w.logf("kvorum %s: %v", line, err)
	} else {
		w.tally.add(succeeded+commandName(line), 1)
	}
	return output, err
}

// commandName returns the first word of a line, or the first two if the command has subcommands that steps use.
func commandName(line string) string {
	words := strings.Fields(line)
	if words[0] == "release" || words[0] == "member" {
		return words[0] + " " + words[1]
	}
	return words[0]
}

// insist repeats a command of root until it has succeeded, perhaps in an earlier attempt.
func (w *world) insist(input, format string, args ...any) {
	w.await(progress, stepTimeMax, func() error {
		if _, err := w.operate(rootUser, input, format, args...); err != nil && !strings.Contains(err.Error(), "already exists") {
			return err
		}
		return nil
	})
}

// stepTimeMax outlasts all faults that a step may have to wait for.
const stepTimeMax = 3 * time.Hour

// provision sets up two teams as docs/guides/teams.md describes, and the first releases of the folder and its subfolder.
func (w *world) provision() {
	setUp := func(format string, args ...any) { w.insist("", format, args...) }
	if w.has(withPasswords) {
		for _, team := range []string{shopUser, carelessName} {
			setUp("role add %s", team)
			setUp("user add %s:%s", team, w.passwordOf(team))
			setUp("user grant-role %s %[1]s", team)
			for _, flag := range []string{"--prefix", "--reports", "--releases"} {
				setUp("role grant-permission %s readwrite %s /%[1]s/", team, flag)
			}
			setUp("role grant-permission %s readwrite --prefix --service %[1]s- --queue %[1]s- --lock %[1]s-", team)
		}
		w.shareKeys()
		setUp("quota set /%s/ --keys %d", carelessName, carelessKeysMax)
		setUp("quota set --for-user %s --leases %d --watchers %[2]d", carelessName, carelessKeysMax)
		setUp("user add root:%s", w.passwordOf(rootUser))
		setUp("user grant-role root root")
		setUp("auth enable")
	}
	w.await(progress, stepTimeMax, func() error { return w.apply(w.newName(goodRelease), "") })
	w.applySubfolder()
}
