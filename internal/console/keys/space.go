package keys

import (
	"cmp"
	"encoding/base64"
	"encoding/json"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/console/web"
)

// Limits of a tally, which must fit into the URL of the next step.
const (
	usageDepth   = 6   // levels of folders
	usageName    = 128 // bytes in the name of a folder
	topFolders   = 25  // folders at the first level
	innerFolders = 5   // subfolders of another folder
	innerShare   = 50  // a subfolder is kept if it has at least this fraction, 1/50, of all bytes
	largestKeys  = 10
	largestName  = 512  // bytes in a name that has a link
	maxFolders   = 1000 // in a whole tally; pruning leaves fewer than half as many
)

// usage is the size of a folder. Names are bytes, because JSON strings must be UTF-8.
type usage struct {
	Name    []byte   `json:"n,omitempty"` // relative to the parent
	Keys    int64    `json:"k"`
	Bytes   int64    `json:"b"`
	Folders []*usage `json:"f,omitempty"` // in key order, so only the last can still grow
}

// tally is the running result of a scan. It keeps the exact sizes of the largest folders and keys.
type tally struct {
	Root    usage   `json:"r"`
	Largest []usage `json:"l,omitempty"` // largest first
}

// add counts a key. Keys must be added in order, and rest is the part of key below the root.
func (t *tally) add(key, rest string, size int64) {
	for u, depth := &t.Root, 0; ; depth++ {
		u.Keys, u.Bytes = u.Keys+1, u.Bytes+size
		end := strings.IndexByte(rest, '/') + 1
		if end == 0 || end > usageName || depth == usageDepth {
			break
		}
		if n := len(u.Folders); n == 0 || string(u.Folders[n-1].Name) != rest[:end] {
			if n >= 4*topFolders {
				u.keepLargest(topFolders)
			}
			u.Folders = append(u.Folders, &usage{Name: []byte(rest[:end])})
		}
		u, rest = u.Folders[len(u.Folders)-1], rest[end:]
	}
	if n := len(t.Largest); n < largestKeys || size > t.Largest[n-1].Bytes {
		t.Largest = append(t.Largest, usage{Name: []byte(key[:min(len(key), largestName+1)]), Keys: 1, Bytes: size})
		slices.SortStableFunc(t.Largest, func(a, b usage) int { return bySize(&a, &b) })
		t.Largest = t.Largest[:min(n+1, largestKeys)]
	}
}

func bySize(a, b *usage) int { return cmp.Compare(b.Bytes, a.Bytes) }

func (u *usage) largest(n int) []*usage {
	return slices.SortedStableFunc(slices.Values(u.Folders), bySize)[:min(n, len(u.Folders))]
}

// keepLargest drops all but the n largest subfolders and the last subfolder.
func (u *usage) keepLargest(n int) {
	if len(u.Folders) > n {
		keep := append(u.largest(n), u.Folders[len(u.Folders)-1])
		u.Folders = slices.DeleteFunc(u.Folders, func(f *usage) bool { return !slices.Contains(keep, f) })
	}
}

// prune drops the subfolders that can no longer be shown. If open is set, u may still grow.
func (u *usage) prune(n int, least, total int64, open bool) {
	u.keepLargest(n)
	var kept []*usage
	for i, f := range u.Folders {
		growing := open && i == len(u.Folders)-1
		if growing || f.Bytes >= least || f.Keys == u.Keys {
			f.prune(innerFolders, total/innerShare, total, growing)
			kept = append(kept, f)
		}
	}
	u.Folders = kept
}

func (t *tally) encode() string {
	t.Root.prune(topFolders, 0, t.Root.Bytes, true)
	data, _ := json.Marshal(t) // the type has no values that can fail
	return base64.RawURLEncoding.EncodeToString(data)
}

func decodeTally(text string) (t tally, err error) {
	data, err := base64.RawURLEncoding.DecodeString(text)
	if err == nil && text != "" {
		err = json.Unmarshal(data, &t)
	}
	if err != nil || !t.Root.valid(0, new(maxFolders)) || len(t.Largest) > largestKeys {
		return tally{}, web.Invalid("the state of the scan is malformed", "reload the page")
	}
	return t, nil
}

// valid reports whether u is within the limits, and subtracts its folders from left.
func (u *usage) valid(depth int, left *int) bool {
	*left--
	return u != nil && depth <= usageDepth && *left >= 0 && len(u.Name) <= usageName &&
		!slices.ContainsFunc(u.Folders, func(f *usage) bool { return !f.valid(depth+1, left) })
}

// usageRow is a line of the result.
type usageRow struct {
	Prefix, Label string // Prefix is empty if the row has no link
	Depth         int
	Keys, Bytes   int64
	Percent       float64
}

// rows lists the largest subfolders of u, each followed by its own. A folder with a single subfolder
// is shown as one path.
func (u *usage) rows(prefix string, depth int, total int64) (rows []usageRow) {
	n, rest := innerFolders, usageRow{Label: "Other keys", Keys: u.Keys, Bytes: u.Bytes}
	if depth == 0 {
		n = topFolders
	}
	for _, f := range u.largest(n) {
		if depth > 0 && f.Bytes < max(total/innerShare, u.Bytes/10) {
			break
		}
		label := string(f.Name)
		for len(f.Folders) == 1 && f.Folders[0].Keys == f.Keys {
			f = f.Folders[0]
			label += string(f.Name)
		}
		rows = append(rows, usageRow{prefix + label, label, depth, f.Keys, f.Bytes, percent(f.Bytes, total)})
		rows = append(rows, f.rows(prefix+label, depth+1, total)...)
		rest.Keys, rest.Bytes = rest.Keys-f.Keys, rest.Bytes-f.Bytes
	}
	if rest.Percent = percent(rest.Bytes, total); depth == 0 && rest.Keys > 0 && len(rows) > 0 {
		rows = append(rows, rest)
	}
	return rows
}

func percent(part, total int64) float64 { return 100 * float64(part) / float64(max(total, 1)) }

type spacePage struct {
	place
	progress
	Bytes            int64
	Folders, Largest []usageRow
	Database         int64 // size of the member's database; 0 if unknown
}

func (k *keyspace) space(r *web.Request) (web.View, error) {
	ctx, cancel := r.Brief()
	defer cancel()
	p := spacePage{place: k.prefixOf(r)}
	var err error
	if p.Name, err = descend(ctx, k.open(r), p.Name); k.Etcd && err == nil {
		p.Database = etcdStore{r.Cluster}.databaseSize(ctx)
	}
	return web.View{Template: "space", Data: p, Title: p.title("Space")}, explain(err)
}

func (k *keyspace) spaceStep(r *web.Request) (web.View, error) {
	p := spacePage{place: k.prefixOf(r), progress: progressOf(r)}
	t, err := decodeTally(r.Form.Get("tally"))
	if err != nil {
		return web.View{}, err
	}
	err = p.step(r.Context(), k.open(r), p.Name, true, func(e entry) bool {
		t.add(e.Key, strings.TrimPrefix(e.Key, p.Name), int64(len(e.Key)+len(e.Value)))
		return true
	})
	p.Bytes, p.Folders = t.Root.Bytes, t.Root.rows("", 0, t.Root.Bytes)
	for i := range p.Folders {
		if row := &p.Folders[i]; len(p.Name) > largestName { // each link would repeat the prefix
			row.Prefix = ""
		} else if row.Prefix != "" {
			row.Prefix = p.Name + row.Prefix
		}
	}
	for _, u := range t.Largest {
		row := usageRow{Label: string(u.Name), Bytes: u.Bytes}
		if len(u.Name) <= largestName {
			row.Prefix = row.Label
		}
		p.Largest = append(p.Largest, row)
	}
	v := web.View{Template: "space-step", Data: p}
	if !p.Done {
		v.Refresh, v.Next = stepPause, p.next(k.URL("space/step"), "prefix", p.Name, "tally", t.encode())
	}
	return v, explain(err)
}
