// Package local finds the data directories and the service settings of this machine, and preserves the owners of
// their files.
package local

import (
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/system/certificate"
	"github.com/kvorum/kvorum/internal/system/datadir"
)

// Commands that use the CA of a local member need no login: only the user that runs the server can read its files.

// DataFlags select a member on this machine.
type DataFlags struct {
	name, dir string
	cmd       *cobra.Command // has the flag --endpoints; may be nil
}

func (f *DataFlags) Add(c *cobra.Command) {
	f.cmd = c
	c.Flags().StringVar(&f.name, "name", "", "name of the member on this machine")
	c.Flags().StringVar(&f.dir, "data-dir", "", "data directory of the member on this machine")
}

// ErrNoCA is the reason why Authority fails for a member whose cluster does not issue its own certificates.
var ErrNoCA = errors.New("its cluster has no peer TLS, or certificates from files")

// Authority opens the CA in the data directory that "kvorum server" would use with the same flags, or else the CA of
// the only member on this machine.
func (f *DataFlags) Authority() (*certificate.Authority, error) {
	dataDir := f.dir
	if dataDir == "" {
		settings, err := ServerSettings(f.name)
		if err != nil {
			return nil, err
		}
		dataDir = settings.DataDir
	}
	if running := f.running(); len(running) > 0 {
		dataDir = running[0] // the members of a cluster have the same CA
	}
	any := f.name == "" && f.dir == ""
	if all := CAFiles(); any && len(all) == 1 {
		dataDir = filepath.Dir(filepath.Dir(all[0]))
	} else if all := DataDirs(); any && len(all) > 1 && !IsMember(dataDir) {
		return nil, fmt.Errorf("%d members are on this machine: add --name with one of %s", len(all),
			strings.Join(BaseNames(all), ", "))
	}
	if _, err := certificate.OpenWitness(certificate.Dir(dataDir)); err == nil {
		return nil, fmt.Errorf("%s belongs to a witness, which does not have the key of the CA: run this command on "+
			"the machine of a member with data", dataDir)
	}
	a, err := certificate.OpenAuthority(certificate.Dir(dataDir))
	switch {
	case errors.Is(err, fs.ErrNotExist) && IsMember(dataDir):
		return nil, fmt.Errorf("no member in %s issues its own certificates: %w", dataDir, ErrNoCA)
	case errors.Is(err, fs.ErrNotExist):
		return nil, fmt.Errorf("no member in %s issues its own certificates: run this command on the machine of a member, with the same --name or --data-dir", dataDir)
	case errors.Is(err, fs.ErrPermission):
		return nil, fmt.Errorf("%w: run this command as the user of the server", err)
	}
	return a, err
}

// running returns the data directories of the servers at --endpoints, unless the flags, the variables or the default
// location lead to a member.
func (f *DataFlags) running() []string {
	if f.cmd == nil || f.name != "" || f.dir != "" || len(DataDirs()) > 0 {
		return nil
	}
	if settings, err := ServerSettings(""); err != nil || IsMember(settings.DataDir) {
		return nil
	}
	return runningAt(cli.EndpointsOf(f.cmd))
}

// LiveDataDir is DataDir for commands that work while the server runs. It also finds the server at --endpoints.
func (f *DataFlags) LiveDataDir() (string, error) {
	switch running := f.running(); len(running) {
	case 0:
		return f.DataDir()
	case 1:
		return running[0], nil
	default:
		return "", fmt.Errorf("%d members are on this machine: add --data-dir with one of %s", len(running),
			strings.Join(running, ", "))
	}
}

// RunningCAFiles returns the paths of the CA certificates of the local servers at some endpoints. A client verifies all
// its endpoints with the same CAs, and a local process must not vouch for another machine that the user has named. So
// the result is empty unless all endpoints are on this machine.
func RunningCAFiles(endpoints []string) (files []string) {
	var all []netip.AddrPort
	for _, endpoint := range endpoints {
		addresses := addressesOf(endpoint)
		if len(addresses) == 0 || slices.ContainsFunc(addresses, isRemote) {
			return nil
		}
		all = append(all, addresses...)
	}
	for _, dir := range listeningAt(all, IsMember, allFiles) {
		files = append(files, certificate.ClientFile(certificate.Dir(dir)))
	}
	return slices.DeleteFunc(files, func(file string) bool {
		_, err := os.Stat(file)
		return err != nil
	})
}

// DataDirs returns the data directories of members on this machine, as far as this user may
// read them.
func DataDirs() []string {
	dirs, err := config.DefaultDataDir(os.Environ(), "*")
	if err != nil {
		return nil
	}
	all, _ := filepath.Glob(filepath.Join(dirs, datadir.Identity))
	for i, file := range all {
		all[i] = filepath.Dir(file)
	}
	return all
}

// CAFiles returns the paths of the CA certificates of the local members that this user may read.
func CAFiles() []string {
	dirs, err := config.DefaultDataDir(os.Environ(), "*")
	if err != nil {
		return nil
	}
	files, _ := filepath.Glob(certificate.ClientFile(certificate.Dir(dirs)))
	return slices.DeleteFunc(files, func(file string) bool {
		return !IsMember(filepath.Dir(filepath.Dir(file))) // a start that failed may have left the certificates
	})
}

func IsMember(dataDir string) bool {
	_, err := os.Stat(filepath.Join(datadir.Find(dataDir), datadir.Identity))
	return err == nil
}

// DataDir returns the data directory that the flags name, or else that of the only member on this machine. It does
// not guess: a request in the wrong directory would leave the server to start without it.
func (f *DataFlags) DataDir() (string, error) {
	if f.dir != "" {
		return f.dir, nil
	}
	settings, err := ServerSettings(f.name)
	if err != nil {
		return "", err
	}
	unnamed, _ := config.DefaultDataDir(os.Environ(), "default")
	if f.name != "" || Packaged() || settings.DataDir != unnamed {
		return settings.DataDir, nil
	}
	all := DataDirs()
	if len(all) == 1 {
		return all[0], nil
	}
	if len(all) == 0 {
		return "", errors.New("no member was found on this machine: add the --name or --data-dir with which its " +
			"server is started")
	}
	return "", fmt.Errorf("%d members are on this machine: add --name with one of %s", len(all),
		strings.Join(BaseNames(all), ", "))
}

func BaseNames(paths []string) (names []string) {
	for _, path := range paths {
		names = append(names, filepath.Base(path))
	}
	return names
}
