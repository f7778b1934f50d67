"""The histories, the Porcupine program and the page of the checker benchmark."""
