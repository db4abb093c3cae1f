package catalog

// entryBytes is the average size of a catalog entry.
const entryBytes = 512

// Bytes estimates the memory that a uses.
func (a *Answer) Bytes() int64 {
	n := entryBytes * int64(len(a.Nodes)+len(a.Services)+len(a.Instances)+len(a.Checks)+len(a.Sessions)+len(a.Names))
	for i := range a.Pairs {
		n += int64(len(a.Pairs[i].Key)+len(a.Pairs[i].Value)) + entryBytes/4
	}
	for _, k := range a.Keys {
		n += int64(len(k)) + 16
	}
	return n
}
