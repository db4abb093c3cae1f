package storage

import "testing"

func TestOnlyCompactMergesBlobFilesWhileRewritesAreOverdue(t *testing.T) {
	var b blobFiles
	b.overdue.Store(true)
	if got := b.policy().MaxBlobReferenceDepth; got != never {
		t.Errorf("the depth limit is %d, want none", got)
	}
	b.merging.Add(1)
	if got := b.policy().MaxBlobReferenceDepth; got != compactBlobDepth {
		t.Errorf("the depth limit during Compact is %d, want %d", got, compactBlobDepth)
	}
}
