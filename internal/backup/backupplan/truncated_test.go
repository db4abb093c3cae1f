package backupplan

import (
	"errors"
	"testing"

	"holdfast.dev/holdfast/internal/backup/backupfile"
)

func TestTruncatedFullBackupsAreUnusable(t *testing.T) {
	t.Parallel()
	name := backupfile.Name{Kind: backupfile.KindState, Cluster: 1, Index: 10, Time: at(0)}
	file := fileFor(t, name)
	cut := file[:len(file)-20]
	store := destination(t, map[string][]byte{name.String(): cut, "cut.backup": cut, "whole.backup": file})
	p, err := Read(t.Context(), store, "")
	check(t, err)
	if problem := p.Clusters[0].Newest().Files[0].Problem; !errors.Is(problem, backupfile.ErrCorrupt) {
		t.Errorf("the scheduled backup has the problem %v", problem)
	}
	manual, unusable, err := p.Manual(t.Context(), store)
	if err != nil || len(manual) != 1 || len(unusable) != 1 || unusable[0].Name != "cut.backup" {
		t.Errorf("usable: %v, unusable: %v, error: %v", manual, unusable, err)
	}
}
