package exit

import (
	"fmt"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/kvorum/kvorum/ctl/internal/cli"
	"github.com/kvorum/kvorum/internal/coord"
	"github.com/kvorum/kvorum/internal/shell"
)

// NeedsPermission adds a hint to a denied request of a command whose keys the user has not named: which permission,
// "read" or "readwrite", it needs on which prefix. Other errors are returned unchanged.
func NeedsPermission(err error, permission, prefix string) error {
	if !coord.Is(err, rpctypes.ErrPermissionDenied) {
		return err
	}
	hint := fmt.Sprintf("The user needs %s permission on the prefix %s. To grant it to one of its roles:\n"+
		"  %s --user root role grant-permission ROLE %[1]s %[4]s --prefix",
		permission, prefix, cli.Program, shell.Quote(prefix))
	return &Failure{Code: Permission, Err: rpctypes.ErrPermissionDenied, Hint: hint}
}
