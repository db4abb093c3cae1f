package health

// Healthy reports whether the latest assessment has found no problem, so that `holdfast status
// --check` would have passed.
func (m *Monitor) Healthy() bool {
	s := m.latest.Load()
	return s != nil && s.Healthy()
}
