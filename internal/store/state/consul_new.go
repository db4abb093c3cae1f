package state

// SubjectConsulLevel is the first level at which a subject cannot evade a rule for a service by
// another spelling, or end a session that holds keys which it may not write.
const SubjectConsulLevel uint32 = 13
