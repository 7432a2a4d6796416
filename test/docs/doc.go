// Package docs checks the documents, and runs what they tell readers to type. Of the tests that start a server, only that
// of the README's quick start runs without the build tag "process".
package docs
