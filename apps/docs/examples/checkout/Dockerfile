FROM python:3.13-alpine
RUN pip install --no-cache-dir asyncpg
WORKDIR /app
COPY shop.py .
ENV LISTEN_ADDRESS=0.0.0.0 PYTHONUNBUFFERED=1
CMD ["python", "shop.py", "serve", "8000"]
