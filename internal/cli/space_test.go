package cli

import (
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/connect/apiclient"
)

func TestQuotaHint_NamesAPrefixThatACompactionCannotHelp(t *testing.T) {
	quotas := apiclient.Quotas{Prefixes: []apiclient.PrefixQuota{{Prefix: "/roomy/", Keys: 1, KeysMax: 2}, {Prefix: "/large/", Keys: 9, BytesMax: 1}}}
	if hint := quotaHint(quotas); hint != prefixQuotaHint {
		t.Errorf("without a full prefix:\n%s", hint)
	}
	quotas.Prefixes = append(quotas.Prefixes, apiclient.PrefixQuota{Prefix: "/full/", Keys: 2, KeysMax: 2})
	warning, _, _ := strings.Cut(quotaHint(quotas), "kvorum compaction")
	if !strings.Contains(warning, `"/full/" has reached its limit of keys (2)`) {
		t.Errorf("before the command that compacts:\n%s", warning)
	}
}

func TestQuotaHint_NamesAQueueWithoutRoomForTheKeysOfAJob(t *testing.T) {
	hint := quotaHint(apiclient.Quotas{Prefixes: []apiclient.PrefixQuota{{Prefix: "/kvorum/queues/mail/", Keys: 19, KeysMax: 20}}})
	if !strings.Contains(hint, "has reached its limit of keys (20)") {
		t.Error(hint)
	}
}
