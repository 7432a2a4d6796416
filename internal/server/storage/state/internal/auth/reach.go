package auth

// Reach returns the end of the permitted range that contains a key, or "" if it has no end. The
// right is Read or Write, and the rights include it for the key.
func (r *Rights) Reach(right Right, key []byte) string {
	if r.Root {
		return ""
	}
	permitted := &r.read
	if right == Write {
		permitted = &r.write
	}
	in, _ := permitted.last(key)
	return in.To
}
