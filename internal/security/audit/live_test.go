package audit

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/security/seal"
)

func subjects(t *testing.T, x *Reader) (got []string) {
	t.Helper()
	for {
		list, err := x.Next()
		if errors.Is(err, io.EOF) {
			return got
		}
		if err != nil {
			t.Fatal(err)
		}
		for _, e := range list {
			got = append(got, e.Subject)
		}
	}
}

// TestReaderFollowsWriter: a reader of a running record sees every event once, in order, over files and restarts.
func TestReaderFollowsWriter(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	r := f.open(t, nil)
	commit(t, r, "of an earlier run")
	if err := r.Close(); err != nil {
		t.Fatal(err)
	}
	r = f.open(t, func(o *Options) { o.SegmentBytes = 2 << 10 })
	defer r.Close()
	x, err := r.Reader(0)
	if err != nil {
		t.Fatal(err)
	}
	defer x.Close()
	if got := subjects(t, x); len(got) != 1 || got[0] != "of an earlier run" {
		t.Fatal(got)
	}
	n := 0
	for range 40 {
		grown := r.Grown()
		want := []string{}
		for range 3 {
			n++
			want = append(want, fmt.Sprint(n))
			commit(t, r, fmt.Sprint(n))
		}
		<-grown
		if got := subjects(t, x); strings.Join(got, " ") != strings.Join(want, " ") {
			t.Fatalf("got %v, want %v", got, want)
		}
	}
	if got := x.Report(); got.First != 1 || got.Last != 121 || got.Events != 121 || got.Files < 5 || r.Last() != 121 {
		t.Errorf("%+v, last %d", got, r.Last())
	}
	later, err := r.Reader(x.Segment())
	if err != nil {
		t.Fatal(err)
	}
	defer later.Close()
	if got := subjects(t, later); len(got) > 30 || len(got) > 0 && got[len(got)-1] != "120" {
		t.Errorf("from the newest file on: %v", got)
	}
}

// TestReaderNotices: what somebody does to the files of a running record is noticed, a shortened end too.
func TestReaderNotices(t *testing.T) {
	t.Parallel()
	for name, harm := range map[string]func(t *testing.T, fs vfs.FS, paths []string){
		"a flipped byte": func(t *testing.T, fs vfs.FS, paths []string) { flip(t, fs, paths[1], 700) },
		"a file is gone": func(t *testing.T, fs vfs.FS, paths []string) {
			if err := fs.Remove(paths[2]); err != nil {
				t.Fatal(err)
			}
		},
		"the end is cut": func(t *testing.T, fs vfs.FS, paths []string) {
			last := paths[len(paths)-1]
			whole := wholeFile(t, fs, last)
			replaceFile(t, fs, last, whole[:700])
		},
		"an older newest file": func(t *testing.T, fs vfs.FS, paths []string) {
			last := paths[len(paths)-1]
			whole := wholeFile(t, fs, last)
			clear(whole[700:])
			replaceFile(t, fs, last, whole)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFixture(t)
			r := f.open(t, func(o *Options) { o.SegmentBytes = 2 << 10 })
			defer r.Close()
			for i := range 47 {
				commit(t, r, fmt.Sprint(i))
			}
			paths, err := list(f.fs, "/data/audit")
			if err != nil || len(paths) < 4 {
				t.Fatal(paths, err)
			}
			harm(t, f.fs, paths)
			x, err := r.Reader(0)
			for err == nil {
				_, err = x.Next()
			}
			if !errors.Is(err, seal.ErrTampered) && !errors.Is(err, seal.ErrCorrupt) {
				t.Errorf("%v", err)
			}
		})
	}
}

// TestUnreadFilesStay: rotation keeps what a subscriber has not read yet, up to a bound, and a reader that lost files says so.
func TestUnreadFilesStay(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	r := f.open(t, func(o *Options) {
		o.SegmentBytes, o.KeepBytes, o.MaxBytes, o.Subscribers = 2<<10, 4<<10, 4<<20, []string{"x"}
	})
	defer r.Close()
	first := func() uint64 {
		paths, err := list(f.fs, "/data/audit")
		if err != nil {
			t.Fatal(err)
		}
		return numberOf(paths[0])
	}
	x, err := r.Reader(0)
	if err != nil {
		t.Fatal(err)
	}
	defer x.Close()
	write := func(files uint64) {
		for end, _ := r.newest(); ; {
			commit(t, r, "x")
			if now, _ := r.newest(); now.Segment >= end.Segment+files {
				return
			}
		}
	}
	write(8)
	if n := first(); n != 1 {
		t.Fatalf("file 1 was held, the oldest is %d", n)
	}
	if size, most := r.Usage(); size < 8*preallocate || most != 4<<20 {
		t.Errorf("size %d, most %d", size, most)
	}
	write(20)
	if n := first(); n == 1 {
		t.Fatal("held files outgrow the bound")
	}
	for err == nil {
		_, err = x.Next()
	}
	if !errors.Is(err, ErrRotated) {
		t.Errorf("a reader whose files are gone: %v", err)
	}
	end, last := r.newest()
	if err := r.SetMark("x", Mark{Segment: end.Segment, Seq: last}); err != nil {
		t.Fatal(err)
	}
	write(1)
	if end, _ := r.newest(); first()+keepFiles < end.Segment {
		t.Errorf("everything was read, and files %d to %d stay", first(), end.Segment)
	}
}

// TestMarksStay: a subscriber goes on where it was, whatever happens to the file that says so.
func TestMarksStay(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	of := func(o *Options) { o.Subscribers = []string{"https://a", "syslog:"} }
	r := f.open(t, of)
	want := Mark{Segment: 1, Seq: 7, Missed: 3, MissedAt: f.now.UTC()}
	if err := r.SetMark("syslog:", want); err != nil {
		t.Fatal(err)
	}
	if err := r.Close(); err != nil {
		t.Fatal(err)
	}
	r = f.open(t, of)
	if got := r.Mark("syslog:"); got != want || r.Mark("https://a") != (Mark{}) {
		t.Errorf("%+v, %+v", got, r.Mark("https://a"))
	}
	if err := r.Close(); err != nil {
		t.Fatal(err)
	}
	flip(t, f.fs, markPath(r.o, "syslog:"), 130)
	r = f.open(t, of)
	defer r.Close()
	if got := r.Mark("syslog:"); got != (Mark{}) {
		t.Errorf("a damaged mark is %+v", got)
	}
}
