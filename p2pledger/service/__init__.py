"""What every service needs besides its own work: the runner, periodic jobs, and certificates that can be renewed."""
