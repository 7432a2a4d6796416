package lease

// KeyFrom returns the first key of a lease that is not below from.
func (s *Set) KeyFrom(id ID, from string) (key string, ok bool) {
	s.parts().attachments.From(Attachment{id, from}, func(a Attachment) bool {
		key, ok = a.Key, a.Lease == id
		return false
	})
	return key, ok
}
