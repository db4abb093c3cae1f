package backup

// scheduleHolder is the key under which the schedule holds the log.
const scheduleHolder = "schedule"

// hold prevents the log entries after index from being truncated while the reader identified by who
// copies them. An index of 0 releases the hold.
func (s *Service) hold(who any, index uint64) {
	s.holdMu.Lock()
	defer s.holdMu.Unlock()
	if index == 0 {
		delete(s.held, who)
	} else {
		if s.held == nil {
			s.held = map[any]uint64{}
		}
		s.held[who] = index
	}
	oldest := uint64(0)
	for _, i := range s.held {
		if oldest == 0 || i < oldest {
			oldest = i
		}
	}
	s.o.Replica.Hold(oldest)
}
