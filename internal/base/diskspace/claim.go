package diskspace

// Purpose determines how much space a claim must leave.
type Purpose uint8

const (
	// Rewrite is a copy that replaces its input. It leaves Headroom, or half of the free space if that
	// is less, because a nearly full volume gets space back only through rewrites.
	Rewrite Purpose = iota
	// Flush is data that must be written before the Raft log can be trimmed. It may use the headroom.
	Flush
	// Scratch is a temporary file that its writer can do without. Such files count as used space, and
	// together they leave half of the free space, and at least scratchMargin.
	Scratch
)

// scratchMargin is twice the default reserve.
const scratchMargin = 256 << 20

// claimStep is the amount by which Use extends a claim, to avoid a system call for every write.
const claimStep = 256 << 10

// Claim is the space of one writer. It is safe for concurrent use.
type Claim struct {
	v       *Volume
	purpose Purpose

	promised, borrowed, scratch int64 // guarded by v.mu, as is released
	released                    bool
}

// Claim returns an empty claim, which must be released.
func (v *Volume) Claim(p Purpose) *Claim { return &Claim{v: v, purpose: p} }

// Grow adds n bytes to the claim, or returns ErrFull.
func (c *Claim) Grow(n int64) error {
	v := c.v
	free := v.physical()
	v.mu.Lock()
	defer v.mu.Unlock()
	leave := int64(metadata)
	switch c.purpose {
	case Rewrite:
		leave = max(leave, min(Headroom, (free+v.borrowed)/2))
	case Scratch:
		leave = max(scratchMargin, (free+v.scratch)/2)
	}
	if free-v.promised < n+leave {
		return v.refuse(free-v.promised, n+leave)
	}
	c.promised += n
	v.promised += n
	return nil
}

// Use is like Wrote, but first extends the claim if necessary. It is for a writer that does not know
// the size of its output and can stop at any point.
func (c *Claim) Use(n int) error {
	c.v.mu.Lock()
	missing := int64(n) - c.promised
	c.v.mu.Unlock()
	if missing > 0 {
		if err := c.Grow(max(missing, claimStep)); err != nil {
			return err
		}
	}
	c.Wrote(n)
	return nil
}

// Wrote records that n claimed bytes are now part of a file. It has no effect after Release.
func (c *Claim) Wrote(n int) {
	v := c.v
	v.mu.Lock()
	defer v.mu.Unlock()
	used := min(int64(n), c.promised)
	c.promised -= used
	v.promised -= used
	if c.purpose == Rewrite && !c.released {
		c.borrowed += int64(n)
		v.borrowed += int64(n)
	} else if c.purpose == Scratch && !c.released {
		c.scratch += int64(n)
		v.scratch += int64(n)
	}
}

// Trim gives back the part of the claim that has not been written.
func (c *Claim) Trim() {
	c.v.mu.Lock()
	defer c.v.mu.Unlock()
	c.v.promised -= c.promised
	c.promised = 0
}

// Release ends the claim. A rewrite calls it once its input or its output has been removed.
func (c *Claim) Release() {
	c.Trim()
	c.v.mu.Lock()
	defer c.v.mu.Unlock()
	c.v.borrowed -= c.borrowed
	c.v.scratch -= c.scratch
	c.borrowed, c.scratch, c.released = 0, 0, true
}
