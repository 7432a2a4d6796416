package local

import (
	"cmp"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/system/shell"
)

// Paths of a package installation, where systemd runs the server as its own user. A server that root started from a
// terminal would use another data directory, or leave files that the service cannot read. Printed commands therefore
// start the service on such hosts.
const (
	packagedUnit    = "/usr/lib/systemd/system/kvorum.service"
	packagedDataDir = "/var/lib/kvorum/default"
	packagedConfig  = "/etc/etcd/etcd.conf"

	packagedWitnessDir = "/var/lib/kvorum/witness"
	enabledUnits       = "/etc/systemd/system/multi-user.target.wants/"
)

func Packaged() bool {
	_, err := os.Stat(packagedUnit)
	return err == nil
}

// serverEnv returns the environment of the server on this machine: that of this command and, where the packages are installed,
// what systemd passes to the service. So commands find the data directory and the backups of the service.
func serverEnv() []string {
	if !Packaged() {
		return os.Environ()
	}
	return serviceEnv(packagedConfig, os.Environ())
}

func isEnabled(unit string) bool {
	_, err := os.Lstat(enabledUnits + unit)
	return err == nil
}

// unitDataDir returns the data directory that the enabled unit sets.
func unitDataDir() string {
	if isEnabled("kvorum-witness.service") && !isEnabled("kvorum.service") {
		return packagedWitnessDir
	}
	return packagedDataDir
}

func unitEnv() []string {
	return []string{"ETCD_DATA_DIR=" + unitDataDir(), "STATE_DIRECTORY=" + filepath.Dir(packagedDataDir)}
}

// UnitEnvFor returns the variables that the server's unit sets before it reads a file. It returns nil for any other file, and on
// the machine of a witness, whose data directory a server refuses.
func UnitEnvFor(file string) []string {
	given, _ := os.Stat(file) // SameFile is false for a missing file
	packaged, _ := os.Stat(packagedConfig)
	if !Packaged() || !os.SameFile(given, packaged) || unitDataDir() == packagedWitnessDir {
		return nil
	}
	return unitEnv()
}

func serviceEnv(file string, env []string) []string {
	fromFile, _ := readVariables(file)             // a command may run as a user that cannot read it
	return slices.Concat(unitEnv(), fromFile, env) // the last definition of a variable wins
}

// ServerSettings returns the settings of the server with a name on this machine, or of the only one if it is empty.
func ServerSettings(name string) (*config.Server, error) {
	s, _, err := config.Parse(nil, serverEnv(), "kvorum")
	if name != "" && (err != nil || s.Name != name) {
		s, _, err = config.Parse([]string{"--name=" + name}, os.Environ(), "kvorum")
	}
	return s, err
}

// ServerVariables returns the definitions of one setting, such as HOLD_FORMAT, in the environment of the server on this
// machine.
func ServerVariables(setting string) (pairs []string) {
	for _, pair := range serverEnv() {
		if name, _, _ := strings.Cut(pair, "="); name == "KVORUM_"+setting || name == "ETCD_"+setting {
			pairs = append(pairs, pair)
		}
	}
	return pairs
}

// UseServiceBackups copies the service's backup variables into this process's environment, unless they are already
// set.
func UseServiceBackups() {
	for _, pair := range serverEnv() {
		name, value, _ := strings.Cut(pair, "=")
		if os.Getenv(name) == "" && (strings.HasPrefix(name, "KVORUM_BACKUP_") || strings.HasPrefix(name, "AWS_")) {
			os.Setenv(name, value)
		}
	}
}

// A Join is what a new member needs.
type Join struct {
	Address, Token string
	Replica        bool
	Settings       []config.EqualSetting
}

// joinTokenVariable passes a token to a printed command. Unlike an argument, other users cannot read it in the list of processes.
const joinTokenVariable = "KVORUM_JOIN_TOKEN"

// TakeJoinToken returns the value of the flag --join-token, or else that of its variable. It removes the variable, which
// ServerSettings would take for a setting of the server.
func TakeJoinToken(flag string) string {
	defer os.Unsetenv(joinTokenVariable)
	return cmp.Or(flag, os.Getenv(joinTokenVariable))
}

// CommandOf returns a command line that runs a command with the address and the token.
func (j Join) CommandOf(command string) string {
	return joinTokenVariable + "=" + j.Token + " " + command + " --join " + j.Address
}

// Command returns the command that starts the member.
func (j Join) Command() string {
	words := []string{`kvorum server --name "$(hostname)"`}
	if j.Replica {
		words = append(words, "--replica")
	}
	for _, s := range config.ChangedEqualSettings(j.Settings) {
		words = append(words, s.Flag())
	}
	return j.CommandOf(strings.Join(words, " "))
}

// PackagedCommand is Command for a machine with the packages.
func (j Join) PackagedCommand() string {
	words := []string{`printf '%s\n' "ETCD_NAME=$(hostname)"`}
	if j.Replica {
		words = append(words, "KVORUM_REPLICA=true")
	}
	words = append(words, `"KVORUM_JOIN=`+j.Address+`"`, `"KVORUM_JOIN_TOKEN=`+j.Token+`"`)
	// A new installation sets a retention, so that is needed even with its default.
	for _, s := range config.ChangedEqualSettings(j.Settings, "auto-compaction-retention") {
		words = append(words, shell.Quote(s.Variable()))
	}
	return strings.Join(words, " ") + " >>" + packagedConfig + " && systemctl enable kvorum && systemctl restart kvorum"
}

// RejoinCommand returns the command for a member that has lost its data, but has its settings.
func (j Join) RejoinCommand() string { return j.CommandOf("kvorum rejoin") }

// StartCommand returns how to start the server after its data were restored. flag is the --data-dir of that command.
func StartCommand(flag, dataDir string) string {
	if Packaged() {
		if service, _, err := config.Parse(nil, serviceEnv(packagedConfig, nil), "kvorum"); err == nil && service.DataDir == dataDir {
			return "systemctl start kvorum"
		}
		if filepath.Dir(dataDir) == filepath.Dir(packagedDataDir) && shell.Quote(dataDir) == dataDir {
			return "echo ETCD_DATA_DIR=" + dataDir + " >>" + packagedConfig + " && systemctl start kvorum"
		}
	}
	switch {
	case flag != "":
		return "kvorum server --data-dir " + shell.Quote(flag)
	}
	return "kvorum server"
}
