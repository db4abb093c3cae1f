package mvcc

// ID returns the space's id.
func (s *Space) ID() SpaceID { return s.id }
