"""What every service needs besides its own work: the runner, logs, periodic jobs, HTTP and the database."""
