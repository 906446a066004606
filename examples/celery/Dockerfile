FROM python:3.15-slim
RUN useradd --uid 10001 --user-group celery
WORKDIR /app
COPY requirements.txt .
RUN pip install --no-cache-dir --requirement requirements.txt
COPY tasks.py .
USER 10001:10001
CMD ["python", "-m", "celery", "--app=tasks", "worker", "--concurrency=2", "--loglevel=info"]
