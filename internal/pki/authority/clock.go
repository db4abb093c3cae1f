package authority

import "time"

// Now returns the time at which this member judges whether a credential has expired.
func (a *Authority) Now() time.Time { return a.o.Now() }
