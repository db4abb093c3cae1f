package admintypes

import "time"

// MaxCPUProfile is the longest CPU profile that a member records.
const MaxCPUProfile = time.Minute

// DiagnosticsRequest asks for the members' part of a support bundle.
type DiagnosticsRequest struct {
	CPUProfileMillis int64 `json:"cpuProfileMillis,omitempty"` // at most 60,000; 0 omits the CPU profile
}

// Diagnostics has an entry for every member, including the members that did not respond.
type Diagnostics struct {
	Member  string              `json:"member"` // ID of the member that asked the others
	Members []MemberDiagnostics `json:"members"`
}

// MemberDiagnostics holds the files of one member, which contain no secret, key, prefix or value.
type MemberDiagnostics struct {
	ID    string           `json:"id"`
	Name  string           `json:"name"`
	Error string           `json:"error,omitempty"` // why there are no files
	Files []DiagnosticFile `json:"files,omitempty"`
}

// DiagnosticFile is the content of a file, or the reason why it is missing.
type DiagnosticFile struct {
	Name  string `json:"name"`
	Data  []byte `json:"data,omitempty"`
	Error string `json:"error,omitempty"`
}
