//go:build process && linux

package clients

import (
	"reflect"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/client"
)

// goClient has a counterpart for each exported field and method of the Go client's types for keys, folders, locks and elections.
var goClient = map[reflect.Type]map[string]counterpart{
	reflect.TypeFor[clientv3.KV](): {
		"Get":       {rule: "reading a folder"},
		"Put":       {rule: "compare-and-swap"},
		"Delete":    {rule: "compare-and-swap"},
		"Txn":       {reason: "the HTTP API has conditions on one key and on a fence; the JSON gateway has whole transactions"},
		"Do":        {reason: "it is another form of the other calls"},
		"GetStream": {reason: "a folder has at most 16 MiB, and arrives in one response"},
		"Compact":   {reason: "members compact their history, and operators have a command"},
	},
	reflect.TypeFor[*client.Folder[any]](): {
		"Get":   {rule: "a subscription"},
		"Close": {reason: "a library ends all its background work at close; a program can use a second client"},
	},
	reflect.TypeFor[client.FollowOptions[any]](): {
		"Apply":         {rule: "a failed delivery"},
		"CacheFile":     {rule: "a stale cache"},
		"Machine":       {rule: "a subscription"},
		"Tags":          {rule: "tags"},
		"Health":        {rule: "false from health"},
		"Defaults":      {reason: "a library delivers a map of texts, and decodes no types"},
		"ApplyContext":  {reason: "a library cannot interrupt a callback; a machine whose callback hangs falls silent"},
		"ApplyTimeout":  {reason: "as for ApplyContext"},
		"HealthTimeout": {reason: "as for ApplyContext"},
	},
	reflect.TypeFor[client.LockOptions](): {
		"TTL":     {rule: "idle and cut off"},
		"NoWait":  {rule: "the wait for a lock"},
		"MinHold": {rule: "a minimum hold"},
	},
	reflect.TypeFor[*client.Lock](): {
		"Context": {rule: "a check after the release"},
		"Fence":   {rule: "compare-and-swap"},
		"Unlock":  {rule: "a block that outlives its lock"},
		"Token":   {reason: "it is the number after the last colon of the fence"},
	},
}

func TestGoClient_HasARuleOrAReasonForEachFeature(t *testing.T) {
	for kind, table := range goClient {
		var names []string
		for method := range kind.Methods() {
			names = append(names, method.Name)
		}
		if kind.Kind() == reflect.Struct {
			for field := range kind.Fields() {
				names = append(names, field.Name)
			}
		}
		checkCounterparts(t, kind.String()+".", names, table)
	}
}
