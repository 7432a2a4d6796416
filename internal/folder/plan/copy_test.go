package plan

import "testing"

// Otherwise two moves in opposite directions could each delete its original and rely on the other's.
func TestCopy_MoveDependsOnAnEqualDestination(t *testing.T) {
	from := Folder{Prefix: "a/", Keys: List([]Key{{Name: "a/k", Value: []byte("v"), Revision: 2}})}
	to := Folder{Prefix: "b/", Keys: List([]Key{{Name: "b/k", Value: []byte("v"), Revision: 3}})}
	p, err := Copy(from, to, Move)
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range Txn(p.Changes).Compare {
		if string(c.Key) == "b/k" && c.GetModRevision() == 3 {
			return
		}
	}
	t.Errorf("the transaction does not compare the destination: %v", Txn(p.Changes))
}
