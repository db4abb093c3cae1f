package core

func (p *proposals) queuedBytes() int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.bytes
}
