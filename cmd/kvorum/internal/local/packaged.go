package local

import (
	"os"
	"path/filepath"
	"strings"

	"github.com/kvorum/kvorum/config"
	"github.com/kvorum/kvorum/internal/base/shell"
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

func serviceEnv(file string, env []string) []string {
	all := []string{"ETCD_DATA_DIR=" + packagedDataDir}
	if isEnabled("kvorum-witness.service") && !isEnabled("kvorum.service") {
		all = []string{"ETCD_DATA_DIR=" + packagedWitnessDir}
	}
	all = append(all, "STATE_DIRECTORY="+filepath.Dir(packagedDataDir))
	if text, err := os.ReadFile(file); err == nil {
		if variables, ok, err := config.ParseVariables(file, text); ok && err == nil {
			all = append(all, variables.Env...)
		}
	}
	return append(all, env...) // the last definition of a variable wins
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

// Formats of the commands that join-token prints. Their arguments are a member's address and the token.
const (
	JoinCommand         = `kvorum server --name "$(hostname)" --join %s --join-token %s`
	PackagedJoinCommand = `printf '%%s\n' "ETCD_NAME=$(hostname)" "KVORUM_JOIN=%s" "KVORUM_JOIN_TOKEN=%s" >>/etc/etcd/etcd.conf && systemctl enable kvorum && systemctl restart kvorum`
)

// ForReplica returns the variant of JoinCommand or PackagedJoinCommand that adds a read replica.
func ForReplica(command string) string {
	command = strings.Replace(command, " --join ", " --replica --join ", 1)
	return strings.Replace(command, ` "KVORUM_JOIN=`, ` KVORUM_REPLICA=true "KVORUM_JOIN=`, 1)
}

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

// RejoinTokenCommand is what "join-token --rejoin" prints, with the address of a member and the token.
const RejoinTokenCommand = `kvorum rejoin --join %s --join-token %s`
