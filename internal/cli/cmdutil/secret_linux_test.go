package cmdutil

import (
	"os"
	"strings"
	"testing"
)

func TestSecretIsNotWrittenToFileThatStaysReadable(t *testing.T) {
	t.Parallel()
	const name = "/proc/self/comm" // It has mode 0644, which not even root can change.
	file, err := os.OpenFile(name, os.O_WRONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()

	err = WriteSecret(t.Context(), file, "hunter2")

	if err == nil || !strings.Contains(err.Error(), "chmod 600") {
		t.Errorf("got %v, want a refusal that names the remedy", err)
	}
	if text, _ := os.ReadFile(name); strings.Contains(string(text), "hunter2") {
		t.Error("the secret was written")
	}
}
