package backup

// scheduleHolder is the key under which the schedule holds the log.
const scheduleHolder = "schedule"

// holdLog prevents the log entries after index from being truncated while the reader identified by
// who copies them. An index of 0 releases the hold.
func (s *Service) holdLog(who any, index uint64) {
	s.holdMu.Lock()
	defer s.holdMu.Unlock()
	if index == 0 {
		delete(s.logHolds, who)
	} else {
		if s.logHolds == nil {
			s.logHolds = map[any]uint64{}
		}
		s.logHolds[who] = index
	}
	oldest := uint64(0)
	for _, i := range s.logHolds {
		if oldest == 0 || i < oldest {
			oldest = i
		}
	}
	s.o.Replica.Hold(oldest)
}
