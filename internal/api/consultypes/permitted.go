package consultypes

// MaxQuestions is the number of questions that one request to /v1/holdfast/permitted may contain.
const MaxQuestions = 250
