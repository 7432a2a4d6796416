package apiclient

// PasswordChange is the body of POST password.
type PasswordChange struct {
	Password    string `json:"password" doc:"The current password."`
	NewPassword string `json:"new_password"`
}

// PasswordChanged is the response to POST password.
type PasswordChanged struct {
	User string `json:"user"`
}
