package lineage

import (
	"testing"
	"unicode"
)

func TestChoose(t *testing.T) {
	// R and S are restored from A, X is unrelated, and Z is superseded.
	// A discovered endpoint has a small letter, and a silent one a dash.
	named := func(name rune) Lineage {
		switch name = unicode.ToUpper(name); name {
		case '-':
			return Lineage{}
		case 'R', 'S':
			return Lineage{ID: ID{byte(name)}, Ancestors: []Ancestor{{ID: ID{'A'}}}}
		}
		return Lineage{ID: ID{byte(name)}}
	}
	for _, tt := range []struct {
		name      string
		own       rune
		endpoints string
		want      rune
	}{
		{"a new client follows the majority", '-', "XAA", 'A'},
		{"or the only lineage", '-', "-A-", 'A'},
		{"or the recovered one", '-', "AR-", 'R'},
		{"but does not guess", '-', "XA-", '-'},
		{"a retired member has started again", 'A', "XAA", 'A'},
		{"and the cluster is silent", 'A', "X--", 'A'},
		{"and it is one of two endpoints", 'A', "XA", 'A'},
		{"and it is the only configured endpoint", 'A', "Xaa", 'A'},
		{"most endpoints have a new cluster", 'A', "XX-", 'X'},
		{"a standby was promoted", 'Z', "Xzzz", 'X'},
		{"and the client lists both clusters", 'Z', "XZZZ", 'X'},
		{"or only the source", 'Z', "ZZZ", 'Z'},
		{"one member was recovered", 'A', "RA-", 'R'},
		{"and the others return", 'R', "RAA", 'R'},
		{"and it is silent beside one of them", 'R', "-A-", 'R'},
		{"a restore is repeated", 'R', "S--", 'S'},
		{"a restore is undone", 'R', "AA-", 'A'},
		{"a backup is restored beside the cluster", 'A', "RAA", 'A'},
		{"two members were recovered separately", 'A', "RS-", 'A'},
	} {
		var votes []Vote
		configured := 0
		for _, name := range tt.endpoints {
			if !unicode.IsLower(name) {
				configured++
			}
			if name != '-' {
				votes = append(votes, Vote{named(name), unicode.IsLower(name), unicode.ToUpper(name) == 'Z'})
			}
		}
		if got := Choose(named(tt.own), votes, configured); got.ID != named(tt.want).ID {
			t.Errorf("%s: chose %q, want %q", tt.name, got.ID[0], tt.want)
		}
	}
}
